// Package idp verifies tokens from external identity providers and returns the profile of their
// owner. It supports Facebook, Foursquare, generic userinfo endpoints and OpenID Connect issuers.
//
// The package guarantees the following:
//
//   - Every token is verified. An OpenID Connect ID token is verified locally with the issuer's
//     keys, and any other token is sent to the provider.
//   - Every verification error wraps either [ErrRejected] (the token is invalid) or
//     [ErrUnavailable] (the provider failed). Errors never contain the token or the URL that it was
//     sent in.
//   - Requests go only to configured URLs and to URLs in an issuer's metadata, and never through a
//     proxy. Redirects are followed only within the same host. End users cannot supply URLs.
//     Tenants can, through [Tenants], but those URLs must use HTTPS and must not point to a private
//     network.
//   - Responses are limited in size and duration. Only a few validated fields, such as the ID, name
//     and email address, are extracted. The full response is in [Profile.Raw].
//   - No requests are sent at startup, so an outage of a provider affects only the users who sign
//     in with it.
//
// Unlike an ID token, an access token identifies its owner but not the application that it was
// issued to. Any application that holds a user's access token could therefore sign in as that user.
// Each configuration type documents how the audience is checked, if the provider supports such a
// check.
//
// The caller is responsible for mapping profiles to users.
package idp
