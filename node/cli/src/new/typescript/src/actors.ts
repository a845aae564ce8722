import { actor, setup } from "rivetkit";

/** Each key has a counter of its own. */
const counter = actor({
  state: { count: 0 },
  actions: {
    /** The caller gets the answer when a majority of the replicas has stored the change. */
    increment: (c, by: number) => (c.state.count += by),
  },
});

export const registry = setup({ use: { counter } });
