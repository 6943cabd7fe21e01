package textfile_test

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/textfile"
)

var files = map[string]string{
	"":                              "",
	"a":                             "a",
	"\xef\xbb\xbfGärtnerei\r\n":     "Gärtnerei\r\n",
	"\xff\xfeG\x00\xe4\x00":         "Gä",
	"\xfe\xff\x00G\xd8=\xde\x00":    "G😀",
	"a\ufffd":                       "a\ufffd",
	"a\r\nG\xe4rtnerei\r\n":         "f:2: text is not valid UTF-8",
	"a\rb\rG\xe4":                   "f:3: text is not valid UTF-8",
	"\xef\xbb\xbf\xe4":              "f:1: text is not valid UTF-8",
	"G\x00a\x00":                    "f:1: text is not valid UTF-8",
	"\xff\xfe\n\x00\x00\xd8a\x00":   "f:2: text is not valid UTF-16",
	"\xff\xfe\x00\x00a\x00\x00\x00": "f:1: text is not valid UTF-16",
}

func TestFileIsDecodedOrRejected(t *testing.T) {
	for file, want := range files {
		text, err := textfile.Decode("f", []byte(file))
		got := string(text)
		if err != nil {
			got, _, _ = strings.Cut(fmt.Sprint(err), ";")
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", file, got, want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	for file := range files {
		f.Add([]byte(file))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		if text, _ := textfile.Decode("f", file); !utf8.Valid(text) {
			t.Errorf("result %q is not UTF-8", text)
		}
	})
}
