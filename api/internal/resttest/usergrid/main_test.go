// Package usergrid_test tests the Usergrid API: entities, collections, connections, roles, queries,
// activities, assets, counters, push notifications, accounts, tokens and the management API. The
// golden transcripts in testdata/responses record complete responses.
package usergrid_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestMain(m *testing.M) { resttest.Main(m) }
