// Package requests counts the requests to each application. Clients read the results from counters
// such as application.requests.get.
//
// Counting a request costs only a lock and an addition. Each node counts the requests that it
// serves, and buffers the counts in memory in one bucket per application and minute. It flushes
// them, using one command per application, at these times: every Config.Interval, before the
// counters are read, and at shutdown. A node that crashes loses at most one interval of counts.
//
// A failed flush is retried with the same command ID, so no request is counted twice. While there
// is no leader, the counts stay in memory. Each application keeps up to 60 buckets; beyond that,
// the oldest buckets are merged.
package requests
