// Package routes_test tests the properties that every route must have: the access matrix, the
// OpenAPI description, the handling of malformed input, and the limits on memory, disk space, work
// and request rates.
package routes_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestMain(m *testing.M) { resttest.Main(m) }
