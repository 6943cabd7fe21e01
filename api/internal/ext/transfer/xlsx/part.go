package xlsx

import (
	"bufio"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// maxToken limits the bytes of one XML tag or text, and of the text of one cell.
const maxToken = 1 << 20

// errCorrupt returns the error for a malformed workbook, unless the storage has caused it.
func errCorrupt(cause error) error {
	if _, ok := errors.AsType[*fault.Error](cause); ok {
		return cause
	}
	return fault.New(fault.IllegalArgument, "file is not a valid .xlsx workbook (%s); remove any password, and save it again as .xlsx or CSV",
		fault.Ellipsize(cause.Error(), 100))
}

// part reads the XML of one file within a workbook. Its memory does not depend on the size or the
// depth of the document.
type part struct {
	decoder      *xml.Decoder
	input        io.LimitedReader
	depth        int
	isUncomputed bool // whether the last call of text has found a formula without a result
}

func newPart(content io.Reader) *part {
	p := &part{input: io.LimitedReader{R: content}}
	p.decoder = xml.NewDecoder(bufio.NewReaderSize(&p.input, 32<<10))
	return p
}

// token returns the next token. It returns io.EOF only at the end of a complete document.
func (p *part) token() (xml.Token, error) {
	p.input.N = maxToken
	token, err := p.decoder.RawToken()
	switch token.(type) {
	case xml.StartElement:
		p.depth++
	case xml.EndElement:
		p.depth--
	}
	switch {
	case p.input.N == 0:
		return nil, errCorrupt(fmt.Errorf("a value exceeds %d bytes", maxToken))
	case errors.Is(err, io.EOF) && p.depth != 0:
		return nil, errCorrupt(io.ErrUnexpectedEOF)
	case err != nil && !errors.Is(err, io.EOF):
		return nil, errCorrupt(err)
	}
	return token, err
}

// each calls visit for the start of each element within the current one, and consumes the end of
// the current one. At the start of a document, it reads the whole document.
func (p *part) each(visit func(start xml.StartElement) error) error {
	for depth := p.depth; p.depth >= depth; {
		token, err := p.token()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if start, ok := token.(xml.StartElement); ok {
			err = visit(start)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// text consumes the rest of the current element, and returns the text of the elements t and v
// within it. It omits phonetic hints, which Japanese workbooks add to their strings.
func (p *part) text() (string, error) {
	var text strings.Builder
	isValue, isHint, hasFormula := false, false, false
	for depth := p.depth; p.depth >= depth; {
		token, err := p.token()
		if err != nil {
			return "", err
		}
		switch token := token.(type) {
		case xml.StartElement:
			hasFormula = hasFormula || token.Name.Local == "f"
			isHint = isHint || token.Name.Local == "rPh"
			isValue = !isHint && (token.Name.Local == "t" || token.Name.Local == "v")
		case xml.EndElement:
			isHint = isHint && token.Name.Local != "rPh"
			isValue = false
		case xml.CharData:
			if isValue {
				text.Write(token)
			}
		}
		if text.Len() > maxToken {
			return "", errCorrupt(fmt.Errorf("a cell exceeds %d bytes", maxToken))
		}
	}
	p.isUncomputed = hasFormula && text.Len() == 0
	return unescape(text.String()), nil
}

// attribute returns the value of an attribute in any namespace, or "".
func attribute(start xml.StartElement, name string) string {
	for _, a := range start.Attr {
		if a.Name.Local == name {
			return a.Value
		}
	}
	return ""
}
