package entity_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

// TestParseID verifies that ParseID accepts only the canonical UUID format.
func TestParseID(t *testing.T) {
	const good = "01234567-89ab-cdef-ABCD-ef0123456789"
	id, ok := entity.ParseID(good)
	if !ok || id.String() != strings.ToLower(good) {
		t.Errorf("%s: %s %v", good, id, ok)
	}
	for i := range good {
		for _, c := range []byte{'-', 'g', 0, 0xff} {
			b := []byte(good)
			b[i] = c
			if _, ok := entity.ParseID(string(b)); ok && string(b) != good {
				t.Errorf("ParseID accepted %q", b)
			}
		}
	}
}

// FuzzParseID verifies that ParseID agrees with a regular expression and that parsed IDs survive a
// round trip.
func FuzzParseID(f *testing.F) {
	form := regexp.MustCompile(`^[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$`)
	f.Add("01234567-89ab-cdef-ABCD-ef0123456789")
	f.Add("01234567-89ab-cdef-ABCD--f0123456789")
	f.Fuzz(func(t *testing.T, s string) {
		id, ok := entity.ParseID(s)
		if ok != form.MatchString(s) || ok && id.String() != strings.ToLower(s) {
			t.Errorf("%q: %s %v", s, id, ok)
		}
	})
}

// TestHashID pins the output of HashID, because stored IDs, such as those of tasks, are derived
// with it.
func TestHashID(t *testing.T) {
	id := entity.HashID([]byte("sta"), []byte("ged"))
	if id != entity.HashID([]byte("staged")) || id.String() != "8d906d61-f92c-8696-b87e-566ecee255b7" {
		t.Errorf("id %s", id)
	}
}
