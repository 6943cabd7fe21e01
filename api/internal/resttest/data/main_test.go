// Package data_test tests the extensions that model, write and move data: schemas, references,
// teams, extended queries, batches, retried writes, quotas, sites, exports, imports and restores.
package data_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestMain(m *testing.M) { resttest.Main(m) }
