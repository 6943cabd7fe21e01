package uploads

import (
	"encoding/base64"
	"net/netip"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func FuzzParseMetadata(f *testing.F) {
	for _, seed := range []string{"", "a", "filename YS5tcDQ=, properties eyJuIjozfQ", "entity AA==", "a,a", "a b c", ","} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		m, err := parseMetadata(text)
		if err != nil && !fault.Is(err, fault.IllegalArgument) {
			t.Errorf("got %v, want an IllegalArgument error", err)
		}
		if m.entity != "" && !isPlainText(m.entity) {
			t.Errorf("accepted the entity %q", m.entity)
		}
		header := "relativePath,filename " + base64.StdEncoding.EncodeToString([]byte(text))
		m, err = parseMetadata(header)
		if len(header) <= entity.MaxUploadMetadata && (err != nil || m.fileName != text) {
			t.Errorf("got the file name %q, %v; want %q", m.fileName, err, text)
		}
	})
}

func TestGuestsAreLimitedByNetwork(t *testing.T) {
	guest := func(address string) entity.ID { return clientOf(entity.ID{}, netip.MustParseAddr(address)) }
	if guest("192.0.2.1") != guest("::ffff:192.0.2.1") || guest("2001:db8::1") != guest("2001:db8::2") {
		t.Error("one network counts as two clients")
	}
	if guest("192.0.2.1") == guest("192.0.2.2") || guest("2001:db8::1") == guest("2001:db8:0:1::1") {
		t.Error("two networks count as one client")
	}
}
