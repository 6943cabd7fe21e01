// Package push delivers push notifications. It resolves a notification's target devices, sends a
// message for each device to its platform's push service, and records the results.
//
// The package provides these guarantees:
//
//   - All durable state is stored in the application's partition: the notification, its task
//     (entity.TaskPush), and a record for each delivery. [Engine.Step] is the task's handler.
//     Memory holds only the current work of the partition's leader, and a new leader resumes from
//     the stored records.
//   - A token receives a notification at most once, unless leadership changes or the node fails
//     after the message was sent but before the outcome was written. A repeated message has the
//     same ID.
//   - A message for a user goes only to devices that are still linked to that user when it is sent.
//   - Each notifier has its own pool with a limit on in-flight messages, so an unresponsive or
//     failing push service affects only that notifier. Within a pool, notifications are served
//     round-robin.
//   - At most a few thousand deliveries of a broadcast are in memory at a time, regardless of its
//     size. Each pool has a budget in its application's share of the node's memory. Deliveries
//     that do not fit wait in storage.
//   - Delivery outcomes are written in batches, with at most Config.MaxConcurrentWrites concurrent
//     commands per pool. Client requests never wait for these writes.
//   - A node starts no new deliveries for a partition after it has lost leadership.
//
// # Concurrency
//
// Each pool has one goroutine that owns its state. Sends and writes run in separate goroutines and
// report their results to that goroutine. appQueue.mu guards the state shared between an
// application's pools and its task steps. Engine.mu guards the set of queues and the number of
// pools. appQueue.mu must be acquired before Engine.mu or claimSet.mu. No lock is held during Raft,
// disk or network operations.
//
// Package push/provider defines the interface to push services, and the packages under
// push/internal implement it.
package push
