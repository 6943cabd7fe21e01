package sites

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

type unlimited struct{}

func (unlimited) Reserve(int) error                   { return nil }
func (unlimited) Compute(_ int, f func() error) error { return f() }
func (unlimited) ResetDeadline()                      {}

const testLimit = 1 << 20

// archiveOf returns an archive that has index.html and the given entries, filled with zeros.
func archiveOf(tb testing.TB, headers ...tar.Header) []byte {
	tb.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range append(headers, tar.Header{Name: "./index.html", Size: 300}) {
		if err := w.WriteHeader(&h); err != nil {
			tb.Fatal(err)
		}
		if _, err := w.Write(make([]byte, h.Size)); err != nil {
			tb.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		tb.Fatal(err)
	}
	return b.Bytes()
}

func gzipped(data []byte) []byte {
	var b bytes.Buffer
	z, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed)
	_, _ = z.Write(data)
	_ = z.Close()
	return b.Bytes()
}

func pack(archive []byte) (p *packer, blob []byte, err error) {
	if p, err = newPacker(unlimited{}, bytes.NewReader(archive), testLimit); err == nil {
		blob, err = io.ReadAll(p)
	}
	return p, blob, err
}

func TestHostileArchivesAreRejected(t *testing.T) {
	check := func(what string, archive []byte, want fault.Code) {
		t.Helper()
		if _, _, err := pack(archive); !fault.Is(err, want) {
			t.Errorf("%q: got %v, want %s", what, err, want)
		}
	}
	for _, name := range []string{
		"../a", "/a", "a/../b", "a//b", `a\b`, "/_headers", ".well-known/ACME-challenge/x",
		"index.html", "a\u202egnp.js", "a\nb", "\xff", strings.Repeat("a", 513),
	} {
		check(name, archiveOf(t, tar.Header{Name: name}), fault.IllegalArgument)
	}
	check("normalization", archiveOf(t, tar.Header{Name: "\u00e9"}, tar.Header{Name: "e\u0301"}), fault.IllegalArgument)
	for _, kind := range []byte{tar.TypeSymlink, tar.TypeLink, tar.TypeFifo} {
		check("link", archiveOf(t, tar.Header{Name: "a", Linkname: "/etc/passwd", Typeflag: kind}), fault.IllegalArgument)
	}
	valid := gzipped(archiveOf(t))
	check("no index", make([]byte, 1024), fault.IllegalArgument)
	check("empty", nil, fault.IllegalArgument)
	check("truncated", valid[:len(valid)-4], fault.IllegalArgument)
	whole := archiveOf(t)
	check("no end marker", whole[:len(whole)-1024], fault.IllegalArgument)
	check("no end marker, compressed", gzipped(whole[:len(whole)-1024]), fault.IllegalArgument)
	check("large file", gzipped(archiveOf(t, tar.Header{Name: "a", Size: testLimit + 1})), fault.RequestTooLarge)
	check("large hidden files", archiveOf(t, tar.Header{Name: ".a", Size: testLimit / 2}, tar.Header{Name: ".b", Size: testLimit}), fault.RequestTooLarge)
	check("padding", gzipped(append(archiveOf(t), make([]byte, 2<<20)...)), fault.RequestTooLarge)
	many := make([]tar.Header, maxFiles)
	for i := range many {
		many[i].Name = fmt.Sprint(i)
	}
	check("many files", archiveOf(t, many...), fault.RequestTooLarge)
}

func FuzzPack(f *testing.F) {
	f.Add(archiveOf(f, tar.Header{Name: "a/", Typeflag: tar.TypeDir}, tar.Header{Name: "a/\u00e9.png", Size: 3}))
	f.Add(gzipped(archiveOf(f)))
	f.Fuzz(func(t *testing.T, archive []byte) {
		_, _ = decodeManifest(archive, testLimit) // must not panic
		p, blob, err := pack(archive)
		if err != nil {
			if fault.ClientError(err) == nil {
				t.Fatalf("not a client error: %v", err)
			}
			return
		}
		end := len(blob) - p.manifestSize
		m, err := decodeManifest(blob[end:], int64(end))
		if err != nil || len(blob) > testLimit || len(m.files) != len(p.files) {
			t.Fatalf("blob of %d bytes: %v", len(blob), err)
		}
		for name := range m.files {
			if !fs.ValidPath(name) && !isRuleFile(name) {
				t.Errorf("invalid path %q", name)
			}
		}
	})
}

func FuzzRequest(f *testing.F) {
	for _, seed := range []string{"/a/%2e%2e/b", "//evil.example", "/a%2fb", "/assets/index-BxK3mP9a.js", "B\u00fccher.Example.", "gzip;q=0", "[::1]:80", "1.2.3.0x4"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_ = acceptsGzip(text)
		if name, ok := parseRequestPath(text); ok && name != "/" && !fs.ValidPath(strings.TrimSuffix(fileNameOf(name), "/")) {
			t.Errorf("path %q became %q", text, name)
		}
		_ = normalizeHost([]byte(text))
		if name, err := parseHostName(text); err == nil && string(normalizeHost([]byte(strings.ToUpper(name)+".:443"))) != name {
			t.Errorf("requests cannot reach the approved name %q", name)
		}
	})
}

// isolatedNode is a node that cannot reach a quorum.
type isolatedNode struct {
	Cluster
	recent bool
}

func (n isolatedNode) IsRegistryRecent() bool { return n.recent }

func (isolatedNode) Version(ctx context.Context, _ entity.AppID) (entity.Version, error) {
	if !entity.FreshnessOf(ctx).Stale {
		return entity.Version{}, fault.New(fault.NoQuorum, "no quorum")
	}
	return entity.Version{}, nil
}

func serviceWith(recent bool, hosts map[string]entity.SiteHost) *Service {
	s := New(Config{APINames: []string{"API.example.org:8443", "both.example.org"}}, Parts{Cluster: isolatedNode{recent: recent}})
	s.hosts.Store(&hostTable{hosts: hosts})
	return s
}

func TestClassifyFailsClosed(t *testing.T) {
	some := map[string]entity.SiteHost{"app.example.org": {}, "both.example.org": {}}
	for _, c := range []struct {
		host        string
		hosts       map[string]entity.SiteHost
		stale, fail bool
		want        HostKind
	}{
		{host: "api.example.org", hosts: some},
		{host: "10.0.0.1:8080", hosts: some},
		{host: "node1", hosts: some},
		{host: "both.example.org", hosts: some, want: ConflictingHost},
		{host: "app.example.org", hosts: some, stale: true, fail: true},
		{host: "new.example.org", hosts: some, stale: true, fail: true},
		{host: "new.example.org", fail: true},
		{host: "new.example.org", stale: true},
	} {
		h, err := serviceWith(false, c.hosts).Classify(t.Context(), []byte(c.host), func() bool { return c.stale })
		if (err != nil) != c.fail || h.Kind != c.want {
			t.Errorf("%+v: got kind %d, %v", c, h.Kind, err)
		}
	}
}

func TestClassifyDoesNotAllocateForTheAPI(t *testing.T) {
	s := serviceWith(true, map[string]entity.SiteHost{"app.example.org": {}})
	for _, host := range []string{"127.0.0.1:8080", "api.example.org", "a-long-name-of-a-load-balancer.internal.example.org:443"} {
		header, ctx := []byte(host), t.Context()
		if n := testing.AllocsPerRun(100, func() { _, _ = s.Classify(ctx, header, nil) }); n != 0 {
			t.Errorf("%s: %v allocations", host, n)
		}
	}
}

func BenchmarkClassify(b *testing.B) {
	s, header := serviceWith(true, map[string]entity.SiteHost{"app.example.org": {}}), []byte("api.example.org")
	for b.Loop() {
		_, _ = s.Classify(b.Context(), header, nil)
	}
}
