// The version of RivetKit that the test has chosen.
if (!process.env.RIVET_ENDPOINT) throw new Error("RIVET_ENDPOINT is missing: start this program with `clinch runner`");

const name = `rivetkit-${process.env.SHOP_RIVETKIT}`;
export const { UserError, actor, queue, setup } = await import(name);
export const { createClient } = await import(`${name}/client`);
export const { db } = await import(`${name}/db/drizzle`);
export const { db: rawDb } = await import(`${name}/db`);
export const { Loop, workflow } = await import(`${name}/workflow`);
