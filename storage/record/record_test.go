package record_test

import (
	"bytes"
	"math"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/storage/record"
)

// sample is a record with one field of each encoding.
type sample struct {
	Kind             byte
	Has, Had, Having bool
	ID               [4]byte
	Position         uint64
	Number, Word     uint32
	Due, Change      int64
	Raw              []byte
	Name             string
	Names            []string
	Parts            []part
	Inner, Framed    part
	Handled          int
	Maybe            *part
	End              []byte
}

type part struct{ N uint64 }

func (s *sample) Fields(c *record.Codec) {
	c.Version(7)
	c.Byte(&s.Kind)
	c.Bool(&s.Has)
	c.Flags(&s.Had, &s.Having)
	c.Fixed(s.ID[:])
	c.Uvarint(&s.Position)
	c.Uvarint32(&s.Number)
	c.Uint32(&s.Word)
	c.Unsigned(&s.Due)
	c.Varint(&s.Change)
	c.Bytes(&s.Raw)
	c.Text(&s.Name)
	c.TextList(&s.Names)
	for i := range record.List(c, &s.Parts, 1) {
		c.Uvarint(&s.Parts[i].N)
	}
	c.Nested(func() { c.Uvarint(&s.Inner.N) })
	c.Sized(func() { c.Uvarint(&s.Framed.N) })
	c.Count(&s.Handled)
	if p := record.Optional(c, &s.Maybe); p != nil {
		c.Uvarint(&p.N)
	}
	c.Rest(&s.End)
}

func decode(b []byte) (s sample, ok bool) {
	c := record.Reader(b)
	s.Fields(&c)
	return s, c.Done()
}

func full() sample {
	return sample{
		Kind: 9, Has: true, Having: true, ID: [4]byte{1, 2, 3, 4}, Position: 300, Number: math.MaxUint32, Word: 258, Due: math.MaxInt64, Change: -2, Raw: []byte("raw"), Name: "n",
		Names: []string{"a", ""}, Parts: []part{{1}, {300}}, Inner: part{300}, Framed: part{301}, Handled: 4, Maybe: &part{5}, End: []byte("end"),
	}
}

func TestFieldEncodings(t *testing.T) {
	want := full()
	other := make(chan []byte)
	// Encode concurrently, so that the race detector catches any write to the record.
	go func() { other <- record.Append(nil, &want) }()
	b := record.Append([]byte("before"), &want)
	<-other
	if text := "before\x07\x09\x01\x02\x01\x02\x03\x04\xac\x02\xff\xff\xff\xff\x0f\x00\x00\x01\x02\xff\xff\xff\xff\xff\xff\xff\xff\x7f\x03\x03raw\x01n\x02\x01a\x00\x02\x01\xac\x02\x02\xac\x02\x00\x00\x00\x02\xad\x02\x04\x01\x05end"; string(b) != text {
		t.Errorf("got  %q\nwant %q", b, text)
	}
	got, ok := decode(b[len("before"):])
	if d := cmp.Diff(want, got); !ok || d != "" {
		t.Errorf("decode: ok = %v (-want +got):\n%s", ok, d)
	}
}

// TestMalformedRecordsAreRejected verifies that truncated, overlong and non-canonical input is
// detected, and that impossible list lengths cause no allocation.
func TestMalformedRecordsAreRejected(t *testing.T) {
	v := full()
	v.End = nil
	whole := record.Append(nil, &v)
	for n := range whole {
		if s, ok := decode(whole[:n]); ok {
			t.Errorf("record truncated to %d of %d bytes was decoded as %+v", n, len(whole), s)
		}
	}
	huge := []byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1}
	for name, tc := range map[string]struct {
		b    []byte
		read func(c *record.Codec)
	}{
		"a byte left over":        {[]byte{1, 2}, func(c *record.Codec) { c.Byte(new(byte)) }},
		"another version":         {[]byte{2}, func(c *record.Codec) { c.Version(1) }},
		"a truth of 2":            {[]byte{2}, func(c *record.Codec) { c.Bool(new(bool)) }},
		"a flag too many":         {[]byte{4}, func(c *record.Codec) { c.Flags(new(bool), new(bool)) }},
		"a long form":             {[]byte{0x81, 0}, func(c *record.Codec) { c.Uvarint(new(uint64)) }},
		"more than 64 bits":       {append(huge[:9:9], 2), func(c *record.Codec) { c.Uvarint(new(uint64)) }},
		"more than 32 bits":       {huge, func(c *record.Codec) { c.Uvarint32(new(uint32)) }},
		"a negative":              {huge, func(c *record.Codec) { c.Unsigned(new(int64)) }},
		"a huge text":             {huge, func(c *record.Codec) { c.Text(new(string)) }},
		"huge bytes":              {huge, func(c *record.Codec) { c.Bytes(new([]byte)) }},
		"a huge list":             {huge, func(c *record.Codec) { c.TextList(new([]string)) }},
		"a list of large things":  {[]byte{2, 0, 0, 0}, func(c *record.Codec) { record.List(c, new([]part), 2); c.Rest(new([]byte)) }},
		"a nested byte left over": {[]byte{2, 0, 0}, func(c *record.Codec) { c.Nested(func() { c.Byte(new(byte)) }) }},
		"malformed nested field":  {[]byte{0, 5}, func(c *record.Codec) { c.Nested(func() { c.Byte(new(byte)) }); c.Byte(new(byte)) }},
		"refused":                 {[]byte{1}, func(c *record.Codec) { c.Byte(new(byte)); c.Check(false) }},
	} {
		c := record.Reader(tc.b)
		if tc.read(&c); c.Done() {
			t.Errorf("%s: malformed record was accepted", name)
		}
	}
}

// FuzzDecode verifies that encoding a decoded record reproduces the input.
func FuzzDecode(f *testing.F) {
	v := full()
	f.Add(record.Append(nil, &v))
	f.Add(record.Append(nil, &sample{}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, ok := decode(b); ok {
			if again := record.Append(nil, &s); !bytes.Equal(b, again) {
				t.Errorf("%x became %x", b, again)
			}
		}
	})
}
