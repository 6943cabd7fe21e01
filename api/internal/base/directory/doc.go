// Package directory looks up organizations, applications and accounts. It resolves the application
// named in a request path, authenticates the request's credentials and determines the resulting
// principal's permissions.
//
// The package reads through views of the state machine. It writes only client secrets, an
// application's default roles and the time at which a token was last used. Its caches are bounded,
// and a cache entry is valid only while its application's version is unchanged. A revoked token, a
// changed password or a deleted application therefore takes effect on the next request.
//
// The package is independent of HTTP routes, methods and response envelopes. It does not create or
// modify accounts (see package accounts), and it never logs.
package directory
