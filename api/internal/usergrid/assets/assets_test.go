package assets

import (
	"bytes"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
)

func TestWantsData(t *testing.T) {
	for _, tc := range []struct {
		accept string
		want   bool
	}{
		{"", false},
		{"*/*", false},
		{"*", false},
		{"application/*", false},
		{"application/json", false},
		{"application/hal+json; charset=utf-8", false},
		{"text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2", false},
		{"text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,*/*;q=0.8", false},
		{"application/javascript", false},
		{"image/jpeg", true},
		{"IMAGE/JPEG", true},
		{"image/*", true},
		{"application/octet-stream", true},
		{"text/plain", true},
		{"application/json;q=0.5, image/png", true},
		{"image/png;q=0.5, application/json", false},
		{"image/png;q=0, */*;q=0.1", false},
		{"image/png;q=0", false},
		{"image/png;q=nonsense", true},
		{";;;", false},
	} {
		t.Run(tc.accept, func(t *testing.T) {
			if got := WantsData(tc.accept); got != tc.want {
				t.Errorf("%v", got)
			}
		})
	}
}

func TestParseRange(t *testing.T) {
	const size = 10
	for _, tc := range []struct {
		header string
		want   Range
		whole  bool
		ok     bool
	}{
		{"", Range{0, 10}, true, true},
		{"bytes=0-0", Range{0, 1}, false, true},
		{"bytes=2-5", Range{2, 4}, false, true},
		{"Bytes = 2 - 5", Range{2, 4}, false, true},
		{"bytes=2-", Range{2, 8}, false, true},
		{"bytes=2-100", Range{2, 8}, false, true},
		{"bytes=2-99999999999999999999999", Range{2, 8}, false, true},
		{"bytes=-3", Range{7, 3}, false, true},
		{"bytes=-30", Range{0, 10}, false, true},
		{"bytes=-0", Range{10, 0}, false, false},
		{"bytes=10-", Range{}, false, false},
		{"bytes=99999999999999999999999-", Range{}, false, false},
		{"bytes=5-2", Range{0, 10}, true, true},
		{"bytes=-", Range{0, 10}, true, true},
		{"bytes=1-2,4-5", Range{0, 10}, true, true},
		{"bytes=+1-2", Range{0, 10}, true, true},
		{"lines=1-2", Range{0, 10}, true, true},
	} {
		t.Run(tc.header, func(t *testing.T) {
			if got, whole, ok := ParseRange(tc.header, size); got != tc.want || whole != tc.whole || ok != tc.ok {
				t.Errorf("%v %v %v", got, whole, ok)
			}
		})
	}
}

// FuzzRequests verifies that arbitrary request headers never cause a panic or select a range
// outside the file.
func FuzzRequests(f *testing.F) {
	for _, seed := range []string{"bytes=0-0", "bytes=-5", "bytes=5-", "image/jpeg;q=0.5, */*", `"x", W/"y"`, "Thu, 26 Nov 2026 16:28:05 GMT", "text/html; charset"} {
		f.Add(seed, int64(10))
	}
	f.Fuzz(func(t *testing.T, header string, size int64) {
		size &= 1<<40 - 1
		r, whole, ok := ParseRange(header, size)
		if ok && (r.Offset < 0 || r.Size < 0 || r.Offset+r.Size > size || !whole && r.Size == 0) || whole && r != (Range{0, size}) {
			t.Errorf("%q of %d: %v %v %v", header, size, r, whole, ok)
		}
		WantsData(header)
		NotModified(header, header, `"x"`, time.Now())
		IfRangeMatches(header, `"x"`, time.Now())
		for _, kind := range []ContentType{TypeOf([]byte(header), header, header), ParseContentType("text/plain", header)} {
			if kind.MediaType == "" || ParseContentType(kind.String(), "") != kind || strings.ContainsAny(kind.String(), ",\r\n") {
				t.Errorf("%q is of type %q", header, kind)
			}
		}
	})
}

// FuzzForm verifies that parsing arbitrary bytes yields either a client error or a form within the
// limits, whose file matches the content of the file part.
func FuzzForm(f *testing.F) {
	whole := "--x\r\nContent-Disposition: form-data; name=\"name\"\r\n\r\nclouds\r\n" +
		"--x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.txt\"\r\nContent-Type: text/plain\r\n\r\nThis is text\r\n--x--\r\n"
	f.Add([]byte(whole), "x")
	f.Add([]byte(strings.ReplaceAll(whole, "\r\n", "\n")), "x")
	f.Add([]byte(whole[:len(whole)-9]), "x")
	f.Add([]byte("--x\r\nContent-Disposition: form-data; name=file\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n=41=\r\n\r\n--x--"), "x")
	f.Add([]byte("--x--"), "x")
	f.Add([]byte("--x\r\n"+strings.Repeat("A: b\r\n", 5000)+"\r\n\r\n--x--"), "x")
	f.Add([]byte(""), "")
	f.Fuzz(func(t *testing.T, body []byte, boundary string) {
		var file []byte
		form, err := ReadForm(bytes.NewReader(body), boundary, func(content io.Reader) (err error) {
			if file, err = io.ReadAll(content); err != nil {
				return sourceError{err}
			}
			return nil
		})
		if err != nil {
			switch fault.CodeOf(err) {
			case fault.BadRequest, fault.IllegalArgument, fault.EntityTooLarge:
			default:
				t.Errorf("%v", err)
			}
			return
		}
		total := 0
		for _, p := range form.Properties {
			total += len(p.Name) + len(p.Value)
		}
		if total > MaxFormProperties || len(form.Properties) > maxParts || len(file) > len(body) || file != nil && !form.HasFile {
			t.Errorf("parsed %d bytes of properties and a %d-byte file from a %d-byte body", total, len(file), len(body))
		}
	})
}

// TestFormIsBounded verifies that oversized part headers, oversized properties and too many parts
// are rejected without being buffered in full.
func TestFormIsBounded(t *testing.T) {
	part := func(name, content string) string {
		return "--x\r\nContent-Disposition: form-data; name=\"" + name + "\"\r\n\r\n" + content + "\r\n"
	}
	for name, tc := range map[string]struct {
		body string
		want fault.Code
	}{
		"head":       {"--x\r\nA: " + strings.Repeat("a", 1<<20) + "\r\n\r\n\r\n--x--", fault.BadRequest},
		"preamble":   {strings.Repeat("a\r\n", 1<<20) + part("a", "b") + "--x--", fault.BadRequest},
		"name":       {part(strings.Repeat("a", 2000), "b") + "--x--", fault.IllegalArgument},
		"property":   {part("a", strings.Repeat("a", 1<<20)) + "--x--", fault.EntityTooLarge},
		"properties": {strings.Repeat(part("a", strings.Repeat("a", 1<<18)), 5) + "--x--", fault.EntityTooLarge},
		"parts":      {strings.Repeat(part("a", ""), 1001) + "--x--", fault.IllegalArgument},
		"UTF-8":      {part("a", "\xff") + "--x--", fault.IllegalArgument},
		"no end":     {part("a", "b"), fault.BadRequest},
		"in bounds":  {strings.Repeat(part("a", strings.Repeat("a", 900)), 1000) + "--x--\r\nepilogue", ""},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := ReadForm(strings.NewReader(tc.body), "x", func(io.Reader) error { return nil })
			if fault.CodeOf(err) != tc.want {
				t.Errorf("%v, want %s", err, tc.want)
			}
		})
	}
	_, err := ReadForm(strings.NewReader(part("file", "abc")+"--x--"), "x", func(io.Reader) error { return errors.New("disk") })
	if fault.CodeOf(err) != fault.Uncaught {
		t.Errorf("disk failure: got %v, want a server error", err)
	}
}

func TestTypeOf(t *testing.T) {
	const (
		mp4  = "\x00\x00\x00\x18ftypisom\x00\x00\x00\x00isommp42"
		webm = "\x1a\x45\xdf\xa3\x9f\x42\x82\x84webm"
		ole  = "\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1\x00\x00"
	)
	ascii := strings.Repeat("a", headBytes)
	for _, tc := range []struct{ head, declared, filename, want string }{
		{"\xff\xd8\xff\xe0\x00\x10JFIF", "multipart/form-data", "a.txt", "image/jpeg"},
		{"\x89PNG\r\n\x1a\n\x00\x00\x00\rIHDR", "", "", "image/png"},
		{"%PDF-1.4", "", "", "application/pdf"},
		{"hello", "image/png", "", "text/plain; charset=utf-8"},
		{"\x00\x01\x02\x03", "application/x-thing; v=1", "", "application/x-thing"},
		{"\x00\x01\x02\x03", "multipart/form-data; boundary=x", "a.png", "image/png"},
		{"\x00\x01\x02\x03", "nonsense", "a.unknown", "application/octet-stream"},
		{"\x00\x01\x02\x03", "a/b\r\nX: y", "", "application/octet-stream"},
		{"", "image/png", "", "image/png"},

		{"# Привет\n", "text/markdown", "", "text/markdown; charset=utf-8"},
		{"<!-- c -->\n# Title\n", "text/markdown", "", "text/markdown; charset=utf-8"},
		{"<p align=\"center\">Logo</p>\n", "text/markdown", "", "text/markdown; charset=utf-8"},
		{"h1,h2{}\nh3,h4{}\nh5,h6{}\n", "TEXT/CSS", "", "text/css; charset=utf-8"},
		{"a;b\n1;2\n", "text/csv", "", "text/csv; charset=utf-8"},
		{"Hello, Ana\nGoodbye, Bo\n", "text/plain", "", "text/plain; charset=utf-8"},
		{"Hello, Ana\nGoodbye, Bo\n", "application/octet-stream", "a.txt", "text/plain; charset=utf-8"},
		{"f(a,b)\ng(c,d)\n", "text/x-python", "", "text/plain; charset=utf-8"},
		{"a\tb\n1\t2\n", "text/plain", "", "text/plain; charset=utf-8"},
		{"a,b\n1,2\n", "text/csv", "a.txt", "text/csv; charset=utf-8"},
		{"a,b\n1,2\n", "", "", "text/csv; charset=utf-8"},
		{"hello", "text/html", "", "text/plain; charset=utf-8"},
		{"<html>", "text/css", "", "text/html; charset=utf-8"},
		{`<svg xmlns="http://www.w3.org/2000/svg"/>`, "video/mp4", "", "image/svg+xml"},
		{mp4, "audio/mp4; codecs=mp4a.40.2", "", "audio/mp4"},
		{mp4, "audio/webm", "", "video/mp4"},
		{mp4, "text/plain; charset=utf-8", "", "video/mp4"},
		{webm, "audio/webm;codecs=vp8,opus", "", "audio/webm"},
		{"OggS\x00\x02", "audio/ogg", "", "audio/ogg"},
		{ole, "application/msword", "", "application/msword"},
		{ole, "application/pdf", "", "application/x-ole-storage"},

		{"#!/usr/bin/env node\nalert(1)", "", "", "text/plain; charset=utf-8"},
		{"/*\x00*/alert(1)", "Application/X-JavaScript", "", "text/plain; charset=utf-8"},
		{"/*\x00*/alert(1)", "", "a.mjs", "text/plain; charset=utf-8"},

		{"Привет", "text/plain; charset=koi8-r", "", "text/plain; charset=utf-8"},
		{"\xcf\xf0\xe8", "text/plain; charset=Windows-1251", "", "text/plain; charset=windows-1251"},
		{"caf\xe9 noir", "", "", "text/plain; charset=iso-8859-1"},
		{"caf\xe9", "text/plain; charset=iso-8859-15", "", "text/plain; charset=iso-8859-15"},
		{"\xff\xfeh\x00i\x00", "text/plain; charset=utf-8", "", "text/plain; charset=utf-16le"},
		{"h\x00i\x00", "text/plain; charset=utf-16le", "", "text/plain; charset=utf-16le"},
		{"hello", "text/plain; charset=koi8-r", "", "text/plain; charset=utf-8"},
		{ascii, "text/plain; charset=koi8-r", "", "text/plain; charset=koi8-r"},
		{ascii, "text/plain; charset=utf-7", "", "text/plain; charset=utf-8"},
		{ascii, "text/plain; charset=hz-gb-2312", "", "text/plain; charset=utf-8"},
		{ascii, "text/plain; charset*=utf-8''a%0D%0AX%3A%20y", "", "text/plain; charset=utf-8"},
		{("<html><meta charset=koi8-r>" + ascii)[:headBytes], "", "", "text/html; charset=koi8-r"},
		{("<html><meta charset=utf-7>" + ascii)[:headBytes], "", "", "text/html; charset=utf-8"},
		{"é" + ascii[5:] + "\xf0\x9f\x98", "text/plain; charset=koi8-r", "", "text/plain; charset=utf-8"},
		{ascii[2:] + "\xe9a", "", "", "text/plain"},
	} {
		if got := TypeOf([]byte(tc.head), tc.declared, tc.filename).String(); got != tc.want {
			t.Errorf("%.40q as %q, %q: %s, want %s", tc.head, tc.declared, tc.filename, got, tc.want)
		}
	}
}

// TestSpoolIsBounded verifies that the spool enforces its per-file and total size limits, and
// releases the space whether an upload succeeds or fails.
func TestSpoolIsBounded(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/left", []byte("over"), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := OpenSpool(SpoolConfig{Dir: dir, FileBytes: MinFileBytes, AllBytes: 2 * MinFileBytes})
	if err != nil {
		t.Fatal(err)
	}
	ctx := context.Background()
	take := func(size int) (*File, error) { return s.Receive(ctx, io.LimitReader(zeroReader{}, int64(size))) }
	var files []*File
	for range 2 {
		f, err := take(MinFileBytes)
		if err != nil || f.TooLarge || f.Size != MinFileBytes {
			t.Fatalf("%+v %v", f, err)
		}
		files = append(files, f)
	}
	if _, err := take(1); fault.CodeOf(err) != fault.Overloaded {
		t.Errorf("full spool: got %v, want Overloaded", err)
	}
	if err := files[0].Close(); err != nil {
		t.Fatal(err)
	}
	f, err := take(MinFileBytes + 12345)
	if err != nil || !f.TooLarge || f.Size != MinFileBytes+12345 || s.Used() != MinFileBytes {
		t.Errorf("%+v %v, %d used", f, err, s.Used())
	}
	for _, f := range []*File{f, files[0], files[1], files[1]} {
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	}
	broken := errors.New("broken")
	if _, err := s.Receive(ctx, io.MultiReader(io.LimitReader(zeroReader{}, 1<<20), failingReader{broken})); !errors.Is(err, broken) {
		t.Errorf("%v", err)
	}
	stopped, stop := context.WithCancel(ctx)
	stop()
	if _, err := s.Receive(stopped, zeroReader{}); fault.CodeOf(err) != fault.Stopping {
		t.Errorf("%v", err)
	}
	left, err := os.ReadDir(dir)
	if err != nil || len(left) != 0 || s.Used() != 0 {
		t.Errorf("%v %v, %d bytes used", left, err, s.Used())
	}
	for _, cfg := range []SpoolConfig{{Dir: dir, FileBytes: MinFileBytes - 1, AllBytes: 1 << 30}, {Dir: dir, FileBytes: 1 << 30, AllBytes: 1 << 29}} {
		if _, err := OpenSpool(cfg); err == nil {
			t.Errorf("%+v", cfg)
		}
	}
}

type zeroReader struct{}

func (zeroReader) Read(p []byte) (int, error) { clear(p); return len(p), nil }

type failingReader struct{ err error }

func (f failingReader) Read([]byte) (int, error) { return 0, f.err }

// TestSpooledFileMatchesSource verifies the size, checksum and content of files whose sources
// return reads of random lengths.
func TestSpooledFileMatchesSource(t *testing.T) {
	s, err := OpenSpool(DefaultSpoolConfig(t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(3, 4))
	for range 30 {
		want := make([]byte, rng.IntN(300_000))
		for i := range want {
			want[i] = byte(rng.Uint32())
		}
		f, err := s.Receive(context.Background(), &shortReader{bytes.NewReader(want), rng})
		if err != nil {
			t.Fatal(err)
		}
		got := make([]byte, f.Size)
		if _, err := f.ReadAt(got, 0); err != nil && !errors.Is(err, io.EOF) {
			t.Fatal(err)
		}
		if !bytes.Equal(got, want) || f.Checksum != fmt.Sprintf("%x", md5.Sum(want)) || !bytes.Equal(f.Head, want[:min(len(want), headBytes)]) {
			t.Errorf("spooled file differs from its %d-byte source", len(want))
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

type shortReader struct {
	*bytes.Reader

	rng *rand.Rand
}

func (p *shortReader) Read(b []byte) (int, error) { return p.Reader.Read(b[:1+p.rng.IntN(len(b))]) }
