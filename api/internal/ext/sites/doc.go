// Package sites hosts the static front ends of applications.
//
// # Host names
//
// A site runs a tenant's scripts, so it must never share an origin with the portal or the API. The
// host name of a request therefore selects one or the other, before any route is considered; see
// [Service.Classify]. The superuser's approvals are stored in the system partition, and each node
// keeps a copy in memory.
//
// # Releases
//
// [Service.Deploy] converts a tar archive into one blob: the contents of each file and, if useful,
// a compressed copy, followed by a manifest. One command then makes the blob the active release.
// [Service.Serve] reads the number of the active release for every request, and caches only the
// manifests, which never change.
//
// # Rules
//
// The files _headers and _redirects are validated while the archive is converted, and parsed again
// when a manifest is loaded. Rules match a percent-encoded form of the path, so the values of their
// placeholders cannot contain line breaks or the delimiters of a header.
package sites
