// Package objects is a client for a bucket in an S3-compatible object store.
//
// It provides these guarantees:
//
//   - Writes are atomic: an object is either complete or absent.
//   - Memory usage is bounded. Reads and writes are streamed, and large objects are uploaded in
//     parts.
//   - Errors have one of these codes: EntityNotFound if the object does not exist, Unauthorized if
//     the store rejects the credentials or denies access, IllegalArgument for an invalid bucket or
//     object name, and NoQuorum (retryable) if the store is unreachable or overloaded. No error
//     contains the secret key.
//   - Requests are sent only to the configured endpoint. Redirects are not followed.
//
// The package uses minio-go to call the S3 REST API with Signature Version 4. It does not create
// buckets or support other storage APIs.
package objects
