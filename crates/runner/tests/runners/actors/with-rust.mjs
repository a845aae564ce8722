// The runner for the Rust example `with_typescript`.
import { UserError, actor, setup } from "rivetkit";

const counter = actor({
	state: { count: 0 },
	actions: {
		increment(c, by) {
			if (c.key[0] === "closed") throw new UserError("this counter is closed", { code: "closed" });
			return (c.state.count += by);
		},
		rename: (c, title) => c.client().report.getOrCreate(c.key).rename(title),
	},
});
setup({ use: { counter } }).start();
