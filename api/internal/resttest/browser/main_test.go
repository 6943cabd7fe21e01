//go:build browser

// Package browser_test tests the portal, the documentation site, the hosted sign-in pages, the
// JavaScript client and the examples in Chromium. It needs the build tag browser; run it with "make
// browser".
package browser_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestMain(m *testing.M) { resttest.Main(m) }
