package appconfig

import "testing"

func FuzzScanCursor(f *testing.F) {
	f.Add("17.items")
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := parseScanCursor(text); err == nil && text != "" {
			if again, err := parseScanCursor(c.String()); err != nil || again != c {
				t.Errorf("%q: got %v, %v; want %v", text, again, err, c)
			}
		}
	})
}
