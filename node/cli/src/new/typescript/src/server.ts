// A runner: it connects to a node, and runs the actors that the cluster gives it.
import { registry } from "./actors.ts";

registry.start();
