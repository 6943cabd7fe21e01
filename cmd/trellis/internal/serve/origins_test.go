package serve

import (
	"log/slog"
	"slices"
	"testing"
)

func TestAllowedOrigins(t *testing.T) {
	cfg, err := configure(t, "", "TRELLIS_ALLOWED_ORIGINS=https://portal.example,http://localhost:3000")
	if err != nil {
		t.Fatal(err)
	}
	sc, err := cfg.Resolve(slog.Default())
	if err != nil || !slices.Equal(sc.API.Origins, []string{"https://portal.example", "http://localhost:3000"}) {
		t.Errorf("%v, %v", sc.API.Origins, err)
	}
	for _, text := range []string{"portal.example", "https://portal.example/", "https://Portal.example", "*", "null", "https://", "https://a@portal.example"} {
		if _, err := configure(t, "", "TRELLIS_ALLOWED_ORIGINS="+text); err == nil {
			t.Errorf("invalid setting %q was accepted", text)
		}
	}
}
