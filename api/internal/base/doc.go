// Package base groups the packages that all request handlers use. They import neither usergrid nor
// ext.
//
// Requests and responses:
//
//   - wire parses requests, and writes responses and errors in Usergrid's format.
//   - route declares an endpoint and enforces its access policy.
//   - document converts a request body to its stored form.
//   - visible decides which entities and properties a caller may receive.
//   - projection implements the select list of a query.
//   - inflect maps a path segment to the names of a collection and its type.
//   - static serves embedded files.
//
// Callers:
//
//   - auth defines principals, permissions and tokens.
//   - directory looks up organizations, applications and accounts, and authenticates credentials.
//   - password hashes and compares passwords, and throttle limits wrong guesses.
//   - redirect validates OAuth redirect URIs.
//
// Data:
//
//   - cluster reads views and proposes commands.
//   - records stores a feature's state as small JSON values.
//   - background declares kinds of durable tasks.
//   - compiled compiles a collection's settings within the caller's budget.
//   - readbudget limits the memory for large stored values.
//
// Operations:
//
//   - email renders and delivers emails.
//   - requestlog keeps a node's recent requests, and statistics for each application.
//   - redact removes secrets from support bundles.
//
// Tests that need only the exported names of one of these packages are in this directory. They
// share a test binary, because each further binary takes time to link.
package base
