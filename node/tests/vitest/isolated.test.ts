// `.ci/packages` runs two copies of this file at once with `clinch test`. All registries have the same actor name and key.
import { actor, setup } from "rivetkit";
import { createClient } from "rivetkit/client";
import { setupTest } from "rivetkit/test";
import { expect, test } from "vitest";

test.for(["first", "second"])("the %s registry has its own code and data", { timeout: 90_000 }, async (name, context) => {
  const code = `${import.meta.url} ${name}`;
  const tally = actor({ state: { count: 0 }, actions: { add: (c) => [code, ++c.state.count] } });
  const registry = setup({ use: { tally } });
  for (const count of [1, 2]) {
    const { client } = await setupTest(context, registry);
    expect(await client.tally.getOrCreate(["a"]).add()).toEqual([code, count]);
  }
  expect(await createClient<typeof registry>().tally.getOrCreate(["a"]).add()).toEqual([code, 3]);

  const listed = await fetch(`${process.env.CLINCH_ENDPOINT}/runners?namespace=${process.env.RIVET_NAMESPACE}`);
  expect(await listed.json()).toMatchObject({ runners: [{ durable: true }] });
});

test("a registry that has started itself keeps its namespace", { timeout: 90_000 }, async (context) => {
  const registry = setup({ use: { early: actor({ actions: { greet: () => "hello" } }) } });
  registry.start();
  const { client } = await setupTest(context, registry);
  expect(await client.early.getOrCreate(["a"]).greet()).toBe("hello");
});
