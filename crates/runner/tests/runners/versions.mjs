// The runners of the conformance run, and what each version of RivetKit cannot do.
//
//   cases       the client version whose cases it gets, if they know none of its own
//   quirks      defects of the runner itself, which it has with any engine; the cases tolerate them. Those of Rivet's engines are not here.
//   inGate      it also runs without --all or --runner
//   isOld       in its serverless mode, an ordinary runner connects
//   impossible  patterns of cases that the runner cannot pass with any engine

const NATIVE_QUIRKS = [
	"cbor-is-json-only",
	"connect-error-leaks-message",
	"concurrent-actions-unordered",
];

/** That runtime lacks a method with which RivetKit ends a connection. */
const NOT_ON_WASM = ["the actor can disconnect a connection"];

const V3_0 = { rivetkit: "3.0.0", quirks: NATIVE_QUIRKS };
const V2_3 = { rivetkit: "2.3.19", quirks: NATIVE_QUIRKS };
const V2_2 = {
	rivetkit: "2.2.1",
	cases: "2.3.19",
	quirks: ["queue-miscounts-messages"],
	impossible: [
		// Its client lacks these.
		"conn.ready resolves",
		"connect.params. overrides",
		"getGatewayUrl.. of a key handle",
		// Its client refuses an answer in JSON that has no result.
		"an action without a result .*json",
		// It refuses a connection with a close frame, which has no metadata.
		"onBeforeConnect rejecting a connection",
		// It takes only bignums.
		"CBOR action ids may be",
	],
};
const V2_0 = {
	rivetkit: "2.0.33",
	quirks: ["void-json-action-fails", "reject-without-error-frame", "close-reason-is-bare-code"],
	// It takes only bignums.
	impossible: ["CBOR action ids may be"],
	// The schedule of one actor cancels the timer of another.
	hasOneTimer: true,
};

export const RUNNERS = [
	{ name: "3.0.0 durable", ...V3_0, isDurable: true, isWhole: true, inGate: true },
	{ name: "3.0.0 plain", ...V3_0 },
	{ name: "2.3.19 durable", ...V2_3, isDurable: true },
	{ name: "2.3.19 plain", ...V2_3 },
	{ name: "2.3.19 serverless", ...V2_3, isDurable: true, isServerless: true, inGate: true },
	{ name: "3.0.0 on Bun", ...V3_0, isDurable: true, runtime: ["bun"] },
	{ name: "3.0.0 on WebAssembly", ...V3_0, impossible: NOT_ON_WASM, isWasm: true },
	{ name: "2.3.19 on workerd", ...V2_3, impossible: NOT_ON_WASM, isServerless: true, isWorker: true },
	{ name: "2.3.11", ...V2_3, rivetkit: "2.3.11", cases: "2.3.19", isDurable: true },
	{ name: "2.2.1", ...V2_2, inGate: true },
	{ name: "2.2.1 serverless", ...V2_2, isServerless: true, isOld: true },
	// Its client has no `getParams`.
	{ name: "2.1.5", ...V2_2, rivetkit: "2.1.5", impossible: [...V2_2.impossible, "getParams is asked again"] },
	{ name: "2.0.33", ...V2_0 },
];

/** Without --all, runners that are not `isWhole` get these cases: some for each kind of message between a runner and its node. */
export const PART = [
	"^(input|lifecycle|kv|actor to actor|destroy) › [^[]*$",
	"a schedule wakes a sleeping actor",
	"DELETE /actors",
	"c.key is the array",
	"500 kB .*bare",
	"^errors over http › UserError with metadata",
	"chat: message flow",
	"the actor can disconnect a connection.*bare",
	"the server notices a cut socket",
	"send and wait for the answer.*bare",
	"^raw http › (POST|binary|status)",
	"^raw websocket › (opens|the actor's close|large)",
];
