// Package accounts_test tests Usergrid's accounts and its management API: organizations,
// applications, administrators, users, tokens, OAuth authorization and activation.
package accounts_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestMain(m *testing.M) { resttest.Main(m) }
