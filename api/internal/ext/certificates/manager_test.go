package certificates

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// unreadableNode has no local replica, so a poll uses the records that the test has loaded.
type unreadableNode struct{ Node }

func (unreadableNode) LocalView(entity.Partition) (*storage.View, error) {
	return nil, errors.New("no replica")
}

func TestCertificateIsServedAfterItsRecordBecomesUndecryptable(t *testing.T) {
	const name = "api.example.org"
	m := New(Config{Domains: []string{name}}, slog.New(slog.DiscardHandler))
	m.parts.Node = unreadableNode{}
	cert := &tls.Certificate{Leaf: new(x509.Certificate)}
	unknownKey := &nameRecord{state: state{Name: name}, certErr: errors.New("unknown key")}
	for i, r := range []*nameRecord{{state: state{Name: name}, cert: cert}, unknownKey, unknownKey} {
		m.loaded = map[string]*nameRecord{m.recordKey(name): r}
		m.poll(t.Context())
		if got, err := m.certificate(&tls.ClientHelloInfo{ServerName: name}); got != cert {
			t.Errorf("poll %d: the certificate is not served: %v", i, err)
		}
	}
}

func TestPausedClusterOrdersOnlyWhatItsAPINeeds(t *testing.T) {
	m, now := New(Config{Domains: []string{"api.example.org"}}, slog.New(slog.DiscardHandler)), time.Now()
	expiring := func(in time.Duration) *tls.Certificate {
		return &tls.Certificate{Leaf: &x509.Certificate{NotAfter: now.Add(in)}}
	}
	for _, c := range []struct {
		name   string
		served *tls.Certificate
		want   bool
	}{
		{"api.example.org", nil, true},
		{"api.example.org", expiring(-time.Hour), true},
		{"api.example.org", expiring(time.Hour), false},
		{"site.example.org", nil, false},
	} {
		if got := m.ordersWhilePaused(c.name, c.served, now); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
