// The types that several modules use. The browser does not load this file.

/**
 * @typedef {object} Route
 * @property {string[]} parts The parts of the path after the name of the page.
 * @property {URLSearchParams} query
 * @property {string} namespace That of the query, or else the last one.
 * @property {AbortSignal} signal Ends when the user leaves the page.
 * @property {() => Promise<void>} reload Shows the page anew.
 */

/** @typedef {Node | string | number | false | null | undefined} Leaf */
/** @typedef {Leaf | (Leaf | (Leaf | Leaf[])[])[]} Child */

/** @typedef {{ name: string, typescript: boolean }} ActorType */
/** @typedef {{ id: string, namespace?: string, name?: string, key?: string }} ActorRef */
/** @typedef {ActorRef & { kind?: string, action?: string, cause?: string }} Subject An actor that a problem names, with its failure. */

/**
 * @typedef {object} Problem
 * @property {"critical" | "warning" | "notice"} level
 * @property {string} found
 * @property {string} [detail]
 * @property {string} [next] What to do about it.
 * @property {Subject[]} [actors]
 * @property {{ href: string, label: string }} [more] A page with the whole list.
 */

/**
 * @typedef {object} ClusterNode
 * @property {number} id
 * @property {string} state
 * @property {string} address
 * @property {string} [gateway]
 * @property {string} [zone]
 * @property {number} owned
 * @property {number} replicas
 * @property {number} incarnation
 * @property {number} codeVersion
 */

/**
 * @typedef {object} ClusterShard
 * @property {number} id
 * @property {number[]} replicas The nodes that should have it.
 * @property {number[]} voters The nodes that have it.
 * @property {number | null} owner
 * @property {number} preferred
 * @property {number | null} epoch
 * @property {boolean} available
 */

/**
 * The response of `GET /cluster`.
 * @typedef {object} Cluster
 * @property {string} name
 * @property {string} cluster
 * @property {number} node
 * @property {boolean} formed
 * @property {number} version
 * @property {ClusterNode[]} nodes
 * @property {ClusterShard[]} shards
 * @property {{ id: number, name: string, nodes: number[], shards: number[] }[]} regions
 * @property {{ from: number, to: number } | null} split
 * @property {{ at: number } | null} [backup]
 */

/**
 * The counters of a node. One that is `missing` has none.
 * @typedef {object} NodeCounters
 * @property {number} id
 * @property {"silent" | "earlier-release"} [missing]
 * @property {number} incarnation
 * @property {number} countedMs
 * @property {(ActorType & { calls: number, errors: number, latency: [number, number][] })[]} types
 */

/**
 * The response of `GET /cluster/overview`.
 * @typedef {object} Overview
 * @property {number} at
 * @property {Cluster} cluster
 * @property {Problem[]} problems
 * @property {number[]} bucketEndsUs
 * @property {NodeCounters[]} nodes
 * @property {{ id: number, owner: number, rate: number, actors: number, counted: boolean }[]} shards
 * @property {(ActorType & { actors: number, awake: number, namespace: string })[]} types
 * @property {{ actor: ActorRef, rate: number }[]} hottest
 * @property {{ actor: ActorRef, threads: number }[]} [busiest]
 * @property {(ActorType & { actor: ActorRef | null, what: string, tookUs: number })[]} slowest
 * @property {(ActorType & { actor: ActorRef | null, what: string, group: string, code: string, message: string, count: number, at: number })[]} failures
 * @property {{ key: string, namespace: string, pool: string, version: number, node: number, actors: number, status: string, durable: boolean }[]} runners
 */

/**
 * What the parts of an actor's page know of it.
 * @typedef {object} Inspected
 * @property {string} path The path of its inspector routes.
 * @property {(what: string, query?: Record<string, string>) => string} managed The path of one of its routes below `/actors`.
 * @property {(verb: string, rest: string) => string} command A command of `clinch actors` for it.
 * @property {boolean} isRust
 * @property {() => Promise<void>} refresh Reads the actor again.
 */

/**
 * A card of an actor's page. It shows a part of the response of `/inspector/summary`, whose shape differs for TypeScript actors.
 * @typedef {{ card: HTMLElement, update: (summary: any) => void | Promise<void> }} Part
 */

export {};
