// Package webhooks watches the result of a query and posts each change to a URL that an
// application's administrators configure.
//
// A webhook is stored entirely as a background task in the application's partition. The task body
// holds the webhook's settings and its position in the change feed (see package changes). Each step
// of the task builds a message from the changes after this position, posts it and advances the
// position. As a result, the partition's leader posts the messages, they are delivered in order,
// and a message posted just before a crash is posted again.
//
// The task is idle while there are no changes. The change feed wakes it when a new change arrives,
// just as it wakes live query streams.
//
// The package is organized as follows:
//   - hook.go defines the stored and public forms of a webhook.
//   - secrets.go generates signing secrets, and re-encrypts them after a key rotation.
//   - settings.go creates, updates and deletes webhooks.
//   - deliver.go implements the task step.
//   - size.go adapts the size of messages to the receiver.
//   - headers.go validates and encrypts custom headers.
//   - sender.go signs and posts messages.
package webhooks
