// The cases of test.mjs about what RivetKit alone would lose, hide or die of.

import assert from "node:assert/strict";
import { client } from "./test-harness.mjs";

export const faults = {
  async "a message to an undeclared queue is refused"(key) {
    const handle = client.mailbox.getOrCreate([key]);
    const refusal = { code: "queue_not_declared", message: /"job".*action `send`/ };
    await assert.rejects(handle.send("job", 1), refusal);
    await assert.rejects(handle.send("job", 2, { wait: true, timeout: 100 }), refusal);
    assert.equal((await handle.send("jobs", 3, { wait: true, timeout: 100 })).status, "timedOut");
    await handle.send("jobs", 4);
    assert.deepEqual([await handle.take(), await handle.take()], [3, 4]);
  },
};
