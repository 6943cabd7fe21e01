// Package signin_test tests the sign-in methods that extend Usergrid's accounts (anonymous users,
// emailed codes, second factors, passkeys and identity providers), sessions, API keys, the audit
// log, and the defenses against account takeover.
package signin_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestMain(m *testing.M) { resttest.Main(m) }
