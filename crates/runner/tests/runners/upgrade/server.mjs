// The TypeScript actor of the rolling upgrade, with state, SQL and schedules.
import { actor, setup } from "rivetkit";
import { db } from "rivetkit/db";

const book = actor({
  // Large enough for the node to store patches.
  state: { ids: [], fired: [], filler: "x".repeat(9000) },
  db: db({ onMigrate: (sql) => sql.execute("CREATE TABLE IF NOT EXISTS ids (id INTEGER)") }),
  actions: {
    async add(c, id) {
      await c.db.execute("INSERT INTO ids VALUES (?)", id);
      c.state.ids.push(id);
    },
    async added(c) {
      const rows = await c.db.execute("SELECT id FROM ids");
      return rows.flatMap((row) => c.state.ids.filter((id) => id === row.id));
    },
    async later(c, id) {
      await c.schedule.after(500, "fire", id);
    },
    // A schedule of a TypeScript actor may run twice.
    fire(c, id) {
      if (!c.state.fired.includes(id)) c.state.fired.push(id);
    },
    fired: (c) => [...c.state.fired],
  },
});

setup({ use: { book } }).start();
