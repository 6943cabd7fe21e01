package xlsx

import (
	"archive/zip"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// Limits on a workbook that is read.
const (
	// MaxUnpacked is the maximum size of its uncompressed contents, in bytes.
	MaxUnpacked = 1 << 30
	// maxDirectory limits the list of the archive's files, in bytes.
	maxDirectory = 1 << 20
	maxSheets    = 1000
	maxStyles    = 1 << 16
)

// Sheet describes a worksheet.
type Sheet struct {
	Name     string
	IsHidden bool
	part     string
}

// Workbook reads a workbook. It is not safe for concurrent use. Its errors have the code
// IllegalArgument, unless they come from the file's reader.
type Workbook struct {
	Sheets []Sheet

	files   map[string]*zip.File // by name in lowercase
	related map[string]string    // names of the parts other than sheets, by kind
	is1904  bool                 // whether days are counted from 1904
	styles  []style
	strings []byte   // all shared strings
	ends    []uint32 // end of each shared string
}

// limitedReaderAt fails after a number of bytes.
type limitedReaderAt struct {
	io.ReaderAt
	left int64
}

func (r *limitedReaderAt) ReadAt(p []byte, offset int64) (int, error) {
	r.left -= int64(len(p))
	if r.left < 0 {
		return 0, errors.New("it has too many parts")
	}
	return r.ReaderAt.ReadAt(p, offset)
}

// Open reads the list of sheets. It rejects a workbook that exceeds [MaxUnpacked] without unpacking
// anything.
func Open(file io.ReaderAt, size int64) (*Workbook, error) {
	limited := &limitedReaderAt{file, maxDirectory}
	archive, err := zip.NewReader(limited, size)
	if err != nil {
		return nil, errCorrupt(err)
	}
	limited.left = 1 << 62
	w := &Workbook{files: map[string]*zip.File{}, related: map[string]string{}}
	var unpacked uint64
	for _, f := range archive.File {
		// Package zip fails if a file is larger than the directory states.
		unpacked += min(f.UncompressedSize64, MaxUnpacked+1)
		w.files[strings.ToLower(strings.ReplaceAll(f.Name, `\`, "/"))] = f
	}
	if unpacked > MaxUnpacked {
		return nil, fault.New(fault.IllegalArgument, "workbook unpacks to more than %d bytes; split it, or save the sheet as CSV", MaxUnpacked)
	}
	if _, err := w.readRelations(""); err != nil {
		return nil, err
	}
	return w, w.readSheets(w.related["officeDocument"])
}

func (w *Workbook) open(name string) (*part, error) {
	f := w.files[strings.ToLower(name)]
	if f == nil {
		return nil, errCorrupt(fmt.Errorf("part %q is missing", name))
	}
	content, err := f.Open() // Closing it would only recycle the decompressor.
	if err != nil {
		return nil, errCorrupt(err)
	}
	return newPart(content), nil
}

// each calls visit for the start of each element of a part.
func (w *Workbook) each(name string, visit func(p *part, start xml.StartElement) error) error {
	p, err := w.open(name)
	if err != nil {
		return err
	}
	return p.each(func(start xml.StartElement) error { return visit(p, start) })
}

// readRelations records the parts that a part refers to, and returns its worksheets by their IDs.
// The name "" means the whole package.
func (w *Workbook) readRelations(name string) (map[string]string, error) {
	dir, base := path.Split(name)
	sheets := map[string]string{}
	size := 0
	err := w.each(dir+"_rels/"+base+".rels", func(_ *part, start xml.StartElement) error {
		id, target := attribute(start, "Id"), attribute(start, "Target")
		if !path.IsAbs(target) {
			target = path.Join(dir, target)
		}
		target = strings.TrimPrefix(target, "/")
		switch kind := path.Base(attribute(start, "Type")); kind {
		case "worksheet":
			sheets[id] = target
		case "officeDocument", "styles", "sharedStrings":
			w.related[kind] = target
		}
		size += 1 + len(id) + len(target)
		if size > maxDirectory {
			return errCorrupt(errors.New("it has too many parts"))
		}
		return nil
	})
	return sheets, err
}

func (w *Workbook) readSheets(name string) error {
	const maxName = 200
	parts, err := w.readRelations(name)
	if err != nil {
		return err
	}
	return w.each(name, func(_ *part, start xml.StartElement) error {
		switch start.Name.Local {
		case "workbookPr":
			w.is1904 = w.is1904 || isTrue(attribute(start, "date1904"))
		case "sheet":
			sheet := Sheet{attribute(start, "name"), strings.HasSuffix(attribute(start, "state"), "idden"), parts[attribute(start, "id")]}
			if len(w.Sheets) == maxSheets || len(sheet.Name) > maxName {
				return fault.New(fault.IllegalArgument, "workbook must have at most %d sheets, with names of up to %d bytes", maxSheets, maxName)
			}
			if sheet.part != "" { // Otherwise it is a chart.
				w.Sheets = append(w.Sheets, sheet)
			}
		}
		return nil
	})
}

func isTrue(value string) bool { return value == "1" || value == "true" }

// HasValues reports whether a sheet may have a nonempty cell. It examines only the sheet's start.
func (w *Workbook) HasValues(sheet Sheet) (bool, error) {
	const maxElements = 1000
	found := errors.New("found")
	elements := 0
	err := w.each(sheet.part, func(p *part, start xml.StartElement) error {
		elements++
		isLong := elements > maxElements || p.decoder.InputOffset() > maxToken
		if isLong || start.Name.Local == "v" || start.Name.Local == "is" {
			return found
		}
		return nil
	})
	if errors.Is(err, found) {
		return true, nil
	}
	return false, err
}

// readStrings loads the shared strings, and calls reserve with their memory as it grows.
func (w *Workbook) readStrings(reserve func(bytes int) error) error {
	const step = 1 << 20
	name := w.related["sharedStrings"]
	if name == "" {
		return nil
	}
	reserved := 0
	return w.each(name, func(p *part, start xml.StartElement) error {
		if start.Name.Local != "si" {
			return nil
		}
		text, err := p.text()
		if err != nil {
			return err
		}
		w.strings = append(w.strings, text...)
		w.ends = append(w.ends, uint32(len(w.strings))) // #nosec G115 -- at most MaxUnpacked
		if size := cap(w.strings) + 4*cap(w.ends); size > reserved {
			reserved = size + step
			return reserve(reserved)
		}
		return nil
	})
}

func (w *Workbook) sharedString(i int) (string, bool) {
	if i < 0 || i >= len(w.ends) {
		return "", false
	}
	start := uint32(0)
	if i > 0 {
		start = w.ends[i-1]
	}
	return string(w.strings[start:w.ends[i]]), true
}
