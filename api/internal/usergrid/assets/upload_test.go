package assets

import (
	"strings"
	"testing"
)

// A second spelling of the property would match queries and rules without being seen by a hook.
func TestFileTextReplacesPropertyInAnyCase(t *testing.T) {
	spool, err := OpenSpool(DefaultSpoolConfig(t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	file, err := spool.Receive(t.Context(), strings.NewReader("checked"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	in := receivedUpload{form: &Form{FileIsText: true}, file: file}
	got, err := in.appendFileProperties([]byte(`{"FILE":"unchecked","a":1}`), 1, true)
	if text := string(got); err != nil || strings.Contains(text, "FILE") || !strings.HasPrefix(text, `{"a":1,`) || !strings.HasSuffix(text, `,"file":"checked"}`) {
		t.Errorf("got %s, %v; want a and one property with the file's text", got, err)
	}
}
