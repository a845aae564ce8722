// The runner of a real run: wallets that charge a provider, and keep each payment in SQL.

import { once } from "node:events";
import http from "node:http";
import net from "node:net";
import { actor, setup } from "rivetkit";
import { db } from "rivetkit/db";

const port = Number(process.env.PROVIDER_PORT);
const urlOf = (/** @type {number} */ id) => `http://127.0.0.1:${port}/${id}`;

/** @param {number} id */
async function chargeOverSocket(id) {
  const socket = net.connect(port, "127.0.0.1");
  socket.write(`POST /${id} HTTP/1.0\r\n\r\n`);
  await once(socket, "data");
}

/** @type {((id: number) => Promise<unknown>)[]} */
const CHARGES = [
  (id) => fetch(urlOf(id), { method: "POST" }),
  (id) => fetch(urlOf(id)),
  async (id) => (await once(http.request(urlOf(id), { method: "POST" }).end(), "response"))[0].resume(),
  chargeOverSocket,
];

const wallet = actor({
  state: { highest: 0 },
  db: db({ onMigrate: async (sql) => void (await sql.execute("CREATE TABLE IF NOT EXISTS payments (id)")) }),
  actions: {
    /** @type {(c: any, id: number, order: string) => Promise<number>} Returns the highest id before this payment. */
    async pay(c, id, order) {
      const { highest } = c.state;
      const send = CHARGES[id % CHARGES.length];
      const charge = () => send(id);
      const record = async (sql = c.db) => {
        await sql.execute("INSERT INTO payments VALUES (?)", id);
        c.state.highest = Math.max(c.state.highest, id);
      };
      if (order === "RecordFirst") {
        await record();
        // A write to a socket waits at most 250 ms for the commit.
        if (send === chargeOverSocket) await c.saveState({ immediate: true });
        await charge();
      } else if (order === "ChargeFirst") await charge().then(() => record());
      else await c.db.transaction((/** @type {unknown} */ tx) => record(tx).then(charge));
      return highest;
    },
    rows: async (c) => (await c.db.execute("SELECT id FROM payments")).map(({ id }) => id),
  },
});

setup({ use: { wallet } }).start();
