package sites

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"math"
	"path"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/sitefile"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/record"
)

const (
	minCompressBytes = 256      // size below which a file gets no compressed copy
	maxCompressBytes = 16 << 20 // size above which a file gets no compressed copy
	packChunkBytes   = 64 << 10
	// maxEntries limits the files and directories of an archive.
	maxEntries = 2 * maxFiles
	// entryBytes is the allowance for the headers and padding of each entry of an archive.
	entryBytes = 4 << 10
	// maxHeaderBytes limits the headers of one entry, which take many times their size when parsed.
	maxHeaderBytes = 128 << 10
	// packerBytes is the approximate memory use of a packer's buffers, compressor and decompressor,
	// including the largest header.
	packerBytes = 3 << 20
)

// resourceBudget accounts for the resources that a request uses. It is implemented by
// [wire.Request].
type resourceBudget interface {
	Reserve(n int) error
	Compute(size int, f func() error) error
	ResetDeadline()
}

// packer is a reader that converts a tar archive into the blob of a release.
type packer struct {
	budget  resourceBudget
	archive *tar.Reader
	source  io.LimitedReader // input of archive; limited only while headers are read
	inputs  []*limitedReader // the archive before and after decompression
	limit   int64            // maximum size of the blob

	files        fileList
	names        map[string]bool // paths of the files
	rules        rules
	warnings     []string
	warningCount int   // includes the warnings beyond maxWarnings
	skipped      int64 // total size of the hidden files
	entries      int
	manifestSize int   // an upper bound until done is set
	written      int64 // size of the blob so far
	pending      []byte
	done         bool

	// These fields describe the last entry of files.
	reading, compressing bool
	expectsUTF8          bool // whether the default type declares UTF-8, and the file is valid so far
	sum                  hash.Hash
	compressor           *gzip.Writer
	compressed           bytes.Buffer

	chunk []byte
}

// limitedReader fails after left bytes. It also waits for a CPU slot after each read,
// because decompressing and skipping headers takes time even if it yields no file contents.
type limitedReader struct {
	src    io.Reader
	budget resourceBudget
	left   int64
}

// Read implements io.Reader.
func (r *limitedReader) Read(p []byte) (int, error) {
	if r.left <= 0 {
		return 0, fault.New(fault.RequestTooLarge, "archive has too many bytes of headers or padding")
	}
	n, err := r.src.Read(p[:min(int64(len(p)), r.left)])
	r.left -= int64(n)
	r.budget.ResetDeadline() // Time spent waiting for the client does not count.
	if err == nil {
		err = r.budget.Compute(n, func() error { return nil })
	}
	return n, err
}

// noEOF reports the end of its input as io.ErrUnexpectedEOF. A tar.Reader otherwise accepts an
// archive that was truncated between two entries, and so lacks its end marker.
type noEOF struct{ src io.Reader }

// Read implements io.Reader.
func (r noEOF) Read(p []byte) (int, error) {
	n, err := r.src.Read(p)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// newPacker returns a packer for a tar archive, which may be compressed with gzip. The blob may be
// at most limit bytes long.
func newPacker(b resourceBudget, archive io.Reader, limit int64) (*packer, error) {
	if err := b.Reserve(packerBytes); err != nil {
		return nil, err
	}
	p := &packer{budget: b, limit: limit, names: make(map[string]bool), sum: sha256.New(), chunk: make([]byte, packChunkBytes), manifestSize: 8}
	p.compressor = gzip.NewWriter(&p.compressed)
	bound := func(src io.Reader) io.Reader {
		r := &limitedReader{src, b, 1 << 20} // Each entry raises the limit; see nextFile.
		p.inputs = append(p.inputs, r)
		return r
	}
	p.archive = tar.NewReader(noEOF{&p.source})
	buffered := bufio.NewReaderSize(bound(archive), packChunkBytes)
	if magic, err := buffered.Peek(2); err != nil {
		return nil, archiveError(err)
	} else if string(magic) != "\x1f\x8b" {
		p.source.R = buffered
		return p, nil
	}
	z, err := gzip.NewReader(buffered)
	if err != nil {
		return nil, archiveError(err)
	}
	p.source.R = bound(z)
	return p, nil
}

// archiveError reports err as a malformed archive, unless it already has an error code.
func archiveError(err error) error {
	if fault.CodeOf(err) != fault.Uncaught {
		return err
	}
	return fault.New(fault.IllegalArgument, "body must be a tar archive, optionally compressed with gzip: %.100s", err.Error())
}

// Read implements io.Reader.
func (p *packer) Read(dst []byte) (n int, err error) {
	for len(p.pending) == 0 {
		switch {
		case p.done:
			return 0, io.EOF
		case p.reading:
			err = p.readChunk()
		default:
			err = p.nextFile()
		}
		p.written += int64(len(p.pending))
		if err == nil && p.written > p.limit {
			err = p.errTooLarge()
		}
		if err != nil {
			p.pending = nil
			return 0, err
		}
	}
	n = copy(dst, p.pending)
	p.pending = p.pending[n:]
	return n, nil
}

func (p *packer) errTooLarge() error {
	return fault.New(fault.RequestTooLarge, "site exceeds the limit of %d bytes, which includes a compressed copy of each text file and a copy for each link; remove files, or raise the server's --max-asset-mb", p.limit)
}

// nextFile processes the next header of the archive.
func (p *packer) nextFile() error {
	p.source.N = maxHeaderBytes
	h, err := p.archive.Next()
	if p.source.N == 0 {
		return fault.New(fault.RequestTooLarge, "archive has too many bytes of headers for one entry (maximum %d)", maxHeaderBytes)
	}
	p.source.N = math.MaxInt64
	if errors.Is(err, io.EOF) {
		return p.finish()
	}
	if err != nil {
		return archiveError(err)
	}
	p.entries++
	if p.entries > maxEntries || (h.Typeflag == tar.TypeReg && len(p.files) == maxFiles) {
		return fault.New(fault.RequestTooLarge, "site must have at most %d files and as many directories", maxFiles)
	}
	switch h.Typeflag {
	case tar.TypeDir, tar.TypeXGlobalHeader:
		p.allow(entryBytes)
		return nil
	case tar.TypeReg:
		return p.startFile(h)
	}
	return fault.New(fault.IllegalArgument, "%.200q must be a regular file or a directory; replace links with copies, for example with tar --dereference --hard-dereference", h.Name)
}

// allow raises the limits on the size of the archive.
func (p *packer) allow(n int64) {
	for _, input := range p.inputs {
		input.left += n
	}
}

func (p *packer) startFile(h *tar.Header) error {
	name, err := parseFileName(h.Name)
	if err != nil {
		return err
	}
	if h.Size > p.limit-p.written-p.skipped {
		return p.errTooLarge()
	}
	p.allow(entryBytes + h.Size + h.Size/64)
	switch {
	case sitefile.IsHidden(name):
		p.warn("skipped hidden %s", name)
		p.skipped += h.Size
		if _, err := io.Copy(io.Discard, p.archive); err != nil {
			return archiveError(err)
		}
		return nil
	case isRuleFile("/" + name):
		if h.Size > maxRuleFileBytes {
			return fault.New(fault.RequestTooLarge, "%s exceeds the limit of %d bytes; combine rules with * or placeholders", name, maxRuleFileBytes)
		}
		name = "/" + name
	case isRuleFile("/" + path.Base(name)), name == "netlify.toml", name == "vercel.json", name == "staticwebapp.config.json":
		p.warn("%s is served as an ordinary file; put its rules in _headers and _redirects at the top level", name)
	}
	if p.names[name] {
		return fault.New(fault.IllegalArgument, "file name %.200q appears twice, possibly in different Unicode normalization forms; remove one file", h.Name)
	}
	p.manifestSize += len(name) + 32
	if p.manifestSize > maxManifestBytes {
		return fault.New(fault.RequestTooLarge, "file names of the site exceed the limit of %d bytes in total", maxManifestBytes)
	}
	t, _ := typeOf(name)
	p.expectsUTF8 = strings.HasSuffix(t.media, "charset=utf-8")
	p.compressing = t.compress && h.Size >= minCompressBytes && h.Size <= maxCompressBytes
	memory := 3*len(name) + 2*fileOverhead
	capacity := 0
	if p.compressing {
		// Incompressible input grows slightly.
		capacity = int(h.Size + h.Size/64 + 1<<10)
		if capacity > p.compressed.Cap() {
			memory += capacity - p.compressed.Cap()
		}
	}
	if isRuleFile(name) {
		memory += maxParsedMemory(h.Size)
	}
	if err := p.budget.Reserve(memory); err != nil {
		return err
	}
	if capacity > p.compressed.Cap() {
		p.compressed = *bytes.NewBuffer(make([]byte, 0, capacity))
	}
	if p.compressing {
		p.compressed.Reset()
		p.compressor.Reset(&p.compressed)
	}
	// Copy the name, which may be part of a much larger header.
	name = strings.Clone(name)
	p.names[name] = true
	p.files = append(p.files, file{path: name, size: h.Size})
	p.reading = true
	p.sum.Reset()
	if isRuleFile(name) {
		return p.readRules(name, h.Size)
	}
	return nil
}

// readChunk emits the next chunk of the current file or, at its end, its compressed copy.
func (p *packer) readChunk() error {
	n, err := p.archive.Read(p.chunk)
	if err != nil && !errors.Is(err, io.EOF) {
		return archiveError(err)
	}
	if n == 0 && err != nil {
		return p.endFile()
	}
	p.pending = p.chunk[:n]
	return p.budget.Compute(n, func() (err error) {
		_, _ = p.sum.Write(p.pending) // hash.Write never returns an error.
		if p.expectsUTF8 && !isUTF8Chunk(p.pending) {
			p.expectsUTF8 = false
			p.warn("%s is not UTF-8; convert it, or set its charset with Content-Type in _headers", p.files[len(p.files)-1].path)
		}
		if p.compressing {
			_, err = p.compressor.Write(p.pending)
		}
		return err
	})
}

// isUTF8Chunk reports whether b is valid UTF-8, except for incomplete characters at its ends.
func isUTF8Chunk(b []byte) bool {
	return utf8.Valid(bytes.TrimFunc(b, func(r rune) bool { return r == utf8.RuneError }))
}

func (p *packer) endFile() error {
	f := &p.files[len(p.files)-1]
	copy(f.sum[:], p.sum.Sum(nil))
	p.reading = false
	if !p.compressing {
		return nil
	}
	if err := p.budget.Compute(packChunkBytes, p.compressor.Close); err != nil {
		return err
	}
	if size := int64(p.compressed.Len()); size < f.size-f.size/10 {
		f.gzipSize, p.pending = size, p.compressed.Bytes()
	}
	return nil
}

// finish emits the manifest.
func (p *packer) finish() error {
	// Read to the end, so that the checksum of a compressed archive is verified.
	if _, err := io.Copy(io.Discard, p.inputs[len(p.inputs)-1]); err != nil {
		return archiveError(err)
	}
	if !p.names[indexPage] && !p.names[fallbackPage] && p.rules.redirects == nil {
		return fault.New(fault.IllegalArgument, "missing %s at the top level of the site; deploy the contents of the output directory, or add a rule for / to _redirects", indexPage)
	}
	p.pending = record.Append(nil, &p.files)
	p.done = true
	p.manifestSize = len(p.pending)
	return p.budget.Compute(p.manifestSize+p.rules.size, p.checkRules)
}

// checkRules runs the checks that need all files and rules, and completes the warnings.
func (p *packer) checkRules() error {
	m := &manifest{files: make(map[string]*file, len(p.files))}
	for i := range p.files {
		m.files[p.files[i].path] = &p.files[i]
	}
	for i := range p.rules.redirects {
		d := &p.rules.redirects[i]
		if text := d.warning(m); text != "" {
			p.warn("_redirects:%d: %s", d.line, text)
		}
	}
	if p.warningCount > maxWarnings {
		p.warnings = append(p.warnings, fmt.Sprintf("%d more warnings are not listed", p.warningCount-maxWarnings))
	}
	_, err := p.rules.findHeaders(&siteRequest{path: segment("/")})
	return err
}

func (p *packer) warn(format string, args ...any) {
	p.warningCount++
	if p.warningCount <= maxWarnings {
		p.warnings = append(p.warnings, fmt.Sprintf(format, args...))
	}
}

// readRules validates and emits the current file, which is a rule file.
func (p *packer) readRules(name string, size int64) error {
	p.pending = make([]byte, size)
	if _, err := io.ReadFull(p.archive, p.pending); err != nil {
		return archiveError(err)
	}
	_, _ = p.sum.Write(p.pending) // hash.Write never returns an error.
	return p.rules.parse(p.budget, name, string(p.pending))
}
