// Package extensions_test tests the extensions that neither run code nor react to writes:
//
//   - Data: schemas, references, teams, extended queries, batches, retried writes, quotas, sites,
//     exports, imports and restores.
//   - Sign-in: anonymous users, emailed codes, second factors, passkeys, identity providers,
//     sessions, API keys, the audit log, and the defenses against account takeover.
//   - Operations: metrics, diagnostics, HTTPS, request forwarding, key rotation, full disks,
//     repairs, moves between nodes, and the deletion and restoration of applications.
package extensions_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestMain(m *testing.M) { resttest.Main(m) }
