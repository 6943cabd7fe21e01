package entity

import "testing"

func TestETag(t *testing.T) {
	want := ETag{Rev: 17, Modified: 1797634290000}
	if text := want.String(); text != "h.mxtl1jdc" {
		t.Errorf("String() = %s, want h.mxtl1jdc", text)
	}
	for text, ok := range map[string]bool{
		want.String(): true, "H.MXTL1JDC": true, "": false, ".": false, "h": false, "h.": false, ".mxtl1jdc": false,
		"0h.mxtl1jdc": false, "h.mxtl1jdc ": false, "+h.mxtl1jdc": false, "h.mxtl1jdc.1": false, "zzzzzzzzzzzzzzzzz.1": false,
	} {
		if got, parsed := ParseETag(text); parsed != ok || ok && got != want || !ok && got != (ETag{}) {
			t.Errorf("%q: %v, %v", text, got, parsed)
		}
	}
}
