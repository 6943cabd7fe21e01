// Package changes implements live queries, which notify clients of changes to the results of their
// queries. It serves GET /{collection}/_changes and GET /_changes for an application, either as a
// stream of server-sent events or as one message per request.
//
// A client maintains a map of entities. After each message with "more": false, the map equals the
// query result at a single point in the Raft log, and successive points are in log order.
//
// The server keeps no per-client queue. It builds each message from a log position, the journals of
// the collections (see package raftfsm) and the current state. A client that reconnects after an
// hour, or moves from another node, is therefore served in the same way as one that stayed
// connected.
//
// The package is organized as follows:
//
//   - feed.go parses a subscription and keeps its authorization up to date.
//   - message.go builds the next message of a feed (feed.next).
//   - each.go resets the queries of a strict feed individually.
//   - results.go maintains windows and aggregates, once for all feeds with identical queries.
//   - teams.go adds lists of teams, members and invitations to those results.
//   - functions.go adds the results of query functions.
//   - read.go reads and encodes listings and results, including their expansions.
//   - watch.go describes the dependencies of subqueries, expansions and functions as watches.
//     watchtable.go finds the watches that a change affects, and tailwatch.go wakes their streams.
//   - clock.go follows rules that use ${now}. referrers.go rules out the changes to targets that no
//     entity refers to. probelimit.go follows the entities that a subquery's limit hides.
//   - gather.go reads the journals and matches each change against many conditions together.
//   - tail.go follows the log on behalf of all up-to-date streams of an application. It builds one
//     message for all streams with identical queries. A stream that falls behind builds its own
//     messages until it has caught up.
//   - stream.go writes an event stream to a client, and request.go serves a single request.
//   - worker.go charges the CPU time and memory used for a message to its client.
package changes
