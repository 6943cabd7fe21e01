// Package fcm sends notifications through Firebase Cloud Messaging. Notifiers with a service
// account use the HTTP v1 API. Notifiers with only an API key can be stored, but their messages
// fail with LegacyCredentialsUnsupported.
//
// The package provides these guarantees:
//
//   - An access token is fetched on demand, by one goroutine at a time, and is cached until shortly
//     before it expires. If Google rejects the token, it is replaced at most once per message.
//   - A service account's token endpoint is contacted only if it belongs to Google, and never at a
//     private address.
//
// FCM has no idempotency key, so a message whose outcome is unknown may be delivered twice. If the
// payload has a collapse_key, the device displays only one copy.
package fcm
