// Package ext groups the features that Trellis adds to Usergrid, and defines the [Host] into which
// they install themselves. Each extension has a function Install, which api/server/extensions.go
// calls. Only api/server and other extensions may import an extension.
//
// Data:
//
//   - validation checks entities against the JSON Schemas of their collections. The state machine
//     enforces unique keys, references and sequence numbers; see raftfsm/internal/data.
//   - batches applies several operations atomically.
//   - teams lets users create teams and invite members.
//   - changes serves live queries (realtime updates), and webhooks posts their changes to a URL.
//   - functions runs server-side JavaScript: queries, mutations, hooks, triggers and cron jobs.
//   - thumbnail scales the images that are attached to entities.
//   - uploads receives files in several requests, with the tus protocol.
//   - transfer exports and imports applications and CSV files.
//   - appconfig reads the declarative configuration of an application, and plans its changes.
//   - deployments changes settings, functions and sites, and migrates and checks stored entities.
//
// Access:
//
//   - signin has the further sign-in methods: anonymous users, emailed codes, second factors,
//     passkeys and identity providers.
//   - apikeys creates and revokes API keys.
//   - audit records administrative actions.
//   - quotas sets storage quotas and reports usage.
//
// Hosting:
//
//   - sites hosts static front ends.
//   - certificates obtains TLS certificates with ACME.
//   - portal and docsite serve the admin portal and the documentation; their sources are in the
//     top-level directory web.
//   - sdkfiles serves the JavaScript client, whose sources are in the top-level directory sdk.
package ext
