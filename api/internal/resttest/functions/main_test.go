// Package functions_test tests the extensions that run code or react to writes: functions, hooks,
// migrations, scheduled calls, live queries and webhooks.
package functions_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestMain(m *testing.M) { resttest.Main(m) }
