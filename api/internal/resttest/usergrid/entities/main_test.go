// Package entities_test tests the Usergrid API of an application: entities, collections,
// connections, roles, queries, activities, assets, counters and push notifications. The golden
// transcripts in testdata/responses record complete responses.
package entities_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestMain(m *testing.M) { resttest.Main(m) }
