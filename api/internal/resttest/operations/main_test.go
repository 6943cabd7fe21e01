// Package operations_test tests the operation of a server and of a cluster: metrics, diagnostics,
// HTTPS, request forwarding, key rotation, full disks, repairs, moves between nodes, and the
// deletion and restoration of applications.
package operations_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestMain(m *testing.M) { resttest.Main(m) }
