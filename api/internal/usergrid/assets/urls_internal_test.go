package assets

import (
	"mime"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/storage/entity"
)

func FuzzFileName(f *testing.F) {
	for _, seed := range []string{`attachment; filename="a\"b.pdf"`, `filename*=UTF-8''%E2%82%AC%0D%0A`, "filename=a b;", "filename=" + strings.Repeat("é", 200) + ".pdf"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, header string) {
		name := document.CleanFileName(fileNameIn(header))
		if len(name) > 255 || !utf8.ValidString(name) || strings.ContainsAny(name, "/\\\r\n\x00") || document.CleanFileName(name) != name {
			t.Fatalf("unsafe name %q", name)
		}
		if _, params, err := mime.ParseMediaType(contentDisposition(true, name)); err != nil || params["filename"] != name {
			t.Errorf("header for %q contains %q: %v", name, params["filename"], err)
		}
	})
}

func FuzzSignature(f *testing.F) {
	keys, signed := auth.SigningKeys{{1}}, grant{app: entity.ID{1}, collection: "items", name: "a", blob: entity.ID{2}, expires: 3}
	valid := signed.sign(&keys[0])
	for _, seed := range []string{valid, valid + "\n", valid[1:], "B" + valid[1:], ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, signature string) {
		g, otherApp := signed, signed
		otherApp.app = entity.ID{9}
		if g.verify(keys, signature) != (signature == valid) || otherApp.verify(keys, signature) || g.verify(auth.SigningKeys{{2}}, signature) {
			t.Errorf("wrong result for %q", signature)
		}
	})
}

func TestURLIsStableWithinAWindow(t *testing.T) {
	start := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	for after, want := range map[time.Duration]time.Duration{0: 30, 14 * time.Minute: 30, 15 * time.Minute: 45} {
		if got := expiryFor(start.Add(after), defaultURLLifetime); got != start.Add(want*time.Minute).UnixMilli() {
			t.Errorf("after %v: expires at %v", after, time.UnixMilli(got).UTC())
		}
	}
}
