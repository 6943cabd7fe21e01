// Package functions deploys and runs an application's server-side JavaScript.
//
// A deployment stores the source and a manifest, which lists the functions. Each call is a run,
// which executes in package sandbox and reaches the server only through the host operations of its
// kind. The modules in the directory js implement the JavaScript API on top of those operations.
//
// # Life of a call
//
// A call comes from an HTTP request or from the application's replicated queue, which the
// partition's leader runs. For a request, the service finds the function in the manifest and
// authorizes the caller. It then creates a run, which has one or more attempts. Each attempt starts
// from a snapshot of the loaded program. Finally, the run is logged with its secrets masked.
//
// A query reads one view. An action or an endpoint has no view: it runs once, in an event loop, and
// accesses data through in-process HTTP requests. A before hook checks one write and has no access
// to data. A trigger runs as a queued mutation.
//
// A mutation reads one view, records its reads and buffers its writes, and then proposes both in
// one command. If the state machine finds that a read has changed, the mutation waits in a
// contention queue and runs again. From the third conflict, the state machine briefly pauses other
// writes to the data that it has read. It backs off after 10 conflicts, and fails after 100 or
// shortly before its deadline. The contention queues are in memory, so package api forwards
// mutations to the leader where possible. If forwarding fails, the mutation runs on the node that
// received it.
//
// # Invariants
//
//   - The stored manifest, not the running code, decides a function's kind and who may call it.
//   - Guest code is hostile. Host operations validate its payloads. The sandbox charges for each
//     payload and for [run.retainedBytes]; an operation that needs much more charges it first.
//   - A host operation that can wait must use [sandbox.Run.Block] or [sandbox.Run.BlockCounted], so
//     that it does not hold a CPU slot.
//   - All attempts of a mutation, on all nodes, commit with the same request ID, so at most one is
//     applied. If an attempt may have committed, no error may claim that nothing was written.
//   - Contention queues and pauses only reduce conflicts. Correctness does not depend on them.
//   - A queued mutation completes its call in its own commit, so it takes effect exactly once. A
//     queued action or email can be attempted again after it has taken effect.
//   - A migration has no effect but its result, because a build runs it again after each write.
//   - A run uses the budget of its request or queued call, except that an action has its own.
//   - [Meter] charges the writes of queued calls to their organization's share of the apply time.
//   - A 5xx response has the run header only if the tenant caused it. Without the header, it counts
//     as a failure of the server.
//
// # Files
//
//   - Setup and management: service.go, deploy.go, manifest.go, secrets.go and logs.go.
//   - Calls: serve.go authorizes requests, run.go holds the state and the errors of a run, and
//     programs.go caches deployments.
//   - Queries and mutations: transaction.go, reads.go and writes.go implement the data operations,
//     commit.go the retry loop, contention.go the queues, and leader.go the move to the leader.
//   - Hooks: hooks.go runs them, and hookedwrites.go applies them to the writes of a mutation.
//   - Actions and endpoints: action.go, endpoint.go, endpointstream.go and fetch.go.
//   - Queued calls: schedule.go adds them, runner.go starts them, queued.go and email.go run them,
//     throttle.go limits their apply time, and calls.go lists and changes them for administrators.
//   - Migrations: migrations.go selects and lists them, migrator.go runs them for package
//     deployments, and edits.go implements those without a handler.
package functions
