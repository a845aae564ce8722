// A runner with an actor whose schedules change its state, and fail at their first attempt.
import { actor, setup } from "rivetkit";

const mailer = actor({
	state: { attempts: [] },
	actions: {
		plan: (c, action, text) => c.schedule.after(0, action, text),
		attempts: (c) => c.state.attempts.toSorted(),
		welcome: (c, text) => attempt(c, "welcome", text),
		remind: (c, text) => attempt(c, "remind", text),
	},
});

function attempt(c, name, text) {
	const isFirst = !c.state.attempts.includes(name);
	c.state.attempts.push(name);
	if (isFirst) throw new Error(text);
}

setup({ use: { mailer } }).start();
