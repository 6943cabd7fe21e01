package server

import "testing"

func FuzzApplicationCursor(f *testing.F) {
	f.Add(applicationPosition{"used", 300, 17}.cursor())
	f.Add(applicationPosition{"reads", 0, 16}.cursor())
	f.Add("!")
	f.Fuzz(func(t *testing.T, cursor string) {
		if p, err := parseApplicationCursor(cursor, "used"); err == nil && cursor != "" && p.cursor() != cursor {
			t.Errorf("%q was parsed as %+v", cursor, p)
		}
	})
}
