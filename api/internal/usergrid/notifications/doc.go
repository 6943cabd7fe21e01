// Package notifications serves the REST API for push notifications, including their targets,
// payloads, notifiers, delivery queues and receipts. It also handles devices and validates their
// push tokens.
//
// [Kinds] returns the collections to register with package entities. This package does not send
// notifications. Package push sends them, and uses [Recipients] to find the devices.
package notifications
