package sites

import (
	"fmt"
	"io"
	"sync/atomic"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

const (
	maxFiles         = 10_000  // files in one release
	maxManifestBytes = 1 << 20 // encoded size of a manifest
	// fileOverhead is the approximate memory that a cached file needs in addition to its encoding.
	fileOverhead = 128
)

// file is an entry of a manifest.
type file struct {
	path     string
	size     int64
	gzipSize int64    // size of the compressed copy that follows the contents; 0 if there is none
	sum      [16]byte // start of the SHA-256 hash of the contents
	offset   int64    // position of the contents in the blob; not stored

	detected atomic.Value // media type, once [Service.mediaOf] has derived it from the contents
}

// fileList is the stored form of a manifest. The files are in the order of their contents.
type fileList []file

// Fields implements [record.Record].
func (l *fileList) Fields(c *record.Codec) {
	c.Version(1)
	for i := range record.List(c, (*[]file)(l), len(file{}.sum)) {
		f := &(*l)[i]
		c.Text(&f.path)
		c.Unsigned(&f.size, &f.gzipSize)
		c.Fixed(f.sum[:])
	}
}

// manifest holds the files of a release by their paths, and its rules. It is safe for concurrent
// use.
type manifest struct {
	rules
	files  map[string]*file
	weight int // approximate memory use, in bytes
}

// decodeManifest decodes the manifest of a release whose files occupy contentSize bytes.
func decodeManifest(raw []byte, contentSize int64) (*manifest, error) {
	var list fileList
	if err := entity.Decode(raw, &list); err != nil {
		return nil, err
	}
	m := &manifest{files: make(map[string]*file, len(list)), weight: len(raw) + fileOverhead*(len(list)+2)}
	var offset int64
	for i := range list {
		f := &list[i]
		if left := contentSize - offset; f.size > left || f.gzipSize > left-f.size {
			return nil, fault.New(fault.Corrupt, "file %q exceeds the blob of its release", f.path)
		}
		f.offset, m.files[f.path] = offset, f
		offset += f.size + f.gzipSize
	}
	return m, nil
}

// manifestOf returns the manifest of a release. Loading it is charged to the request's budget.
func (s *Service) manifestOf(req *wire.Request, r *release) (m *manifest, err error) {
	if m, ok := s.manifests.Get(r.Blob); ok {
		return m, nil
	}
	size, total := int64(r.ManifestSize), int64(r.blob.Size) // #nosec G115 -- both are bounded by the size of a blob
	raw, err := s.readBlob(req, r, total-size, size)
	if err != nil {
		return nil, err
	}
	err = req.Compute(len(raw), func() (err error) {
		m, err = decodeManifest(raw, total-size)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, f := range []*file{m.files[headersFile], m.files[redirectsFile]} {
		if f == nil {
			continue
		}
		if raw, err = s.readBlob(req, r, f.offset, f.size); err != nil {
			return nil, err
		}
		text := string(raw)
		if err := m.parse(req, f.path, text); err != nil {
			return nil, err
		}
		m.weight += ruleMemory(text)
	}
	if m.weight <= s.manifests.Limit() {
		s.manifests.Add(r.Blob, m, m.weight)
	}
	return m, nil
}

// maxParsedMemory estimates the most memory that a manifest or a rule file of the given size needs,
// in bytes. The overhead of its entries is bounded, because their number is.
func maxParsedMemory(size int64) int { return int(5*size + min(32*size, 12<<20)) }

// readBlob reads a part of a release into memory, and charges the request for parsing it.
func (s *Service) readBlob(req *wire.Request, r *release, offset, size int64) ([]byte, error) {
	if err := req.Reserve(maxParsedMemory(size)); err != nil {
		return nil, err
	}
	if size == 0 {
		return nil, nil
	}
	body, err := s.parts.Assets.Open(req.Context(), r.app, r.Blob, &r.blob, offset, size)
	if err != nil {
		return nil, err
	}
	defer func() { _ = body.Close() }() // Closing a reader cannot lose data.
	raw := make([]byte, size)
	if _, err := io.ReadFull(body, raw); err != nil {
		return nil, fmt.Errorf("read release %d: %w", r.Number, err)
	}
	return raw, nil
}
