// Package audit records administrative sign-ins and changes in the replicated audit log, and reads
// that log.
//
// Every route declares its action. While a request runs, its handlers complete a
// [wire.Audit]. The node that produces the response passes the request to [Log.Observe], which
// derives the events, writes them to the server's log and queues them. One goroutine stores the
// queue in the system partition, and retries while that fails.
//
// Each event belongs to a pool of one organization; see [entity.AuditPool]. The pools have separate
// limits, both in the queue and in the state machine.
package audit
