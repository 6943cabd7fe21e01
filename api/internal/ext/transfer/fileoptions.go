package transfer

import (
	"bytes"
	"encoding/json"
	"path"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// This file parses the options of the jobs that import or export one collection.

// maxMappingBytes limits each of the fields "columns" and "constants", which a task stores.
const maxMappingBytes = 16 << 10

// parseFormat returns the file format specified in a request body.
func parseFormat(body jsontext.Value) (rows.Format, error) {
	format := rows.Format(strings.ToLower(text(body, "format")))
	if !slices.Contains(rows.Formats, format) {
		return "", fault.New(fault.IllegalArgument, "format must be csv, xlsx or json (got %.20q)", format)
	}
	return format, nil
}

// dialectFormats lists the formats to which each field of a dialect applies.
var dialectFormats = map[string][]rows.Format{
	"encoding": {rows.CSV, rows.JSON}, "separator": {rows.CSV}, "decimal": tableFormats, "quoting": {rows.CSV}, "sheet": {rows.XLSX},
	"dateOrder": tableFormats, "timeZone": tableFormats, "headerLine": tableFormats, "lastLine": tableFormats,
}

var tableFormats = []rows.Format{rows.CSV, rows.XLSX}

// parseDialect returns the dialect specified in a request body.
func parseDialect(format rows.Format, body jsontext.Value) (d rows.Dialect, err error) {
	for field, into := range map[string]any{
		"encoding": &d.Encoding, "separator": &d.Separator, "decimal": &d.Decimal, "quoting": &d.Quoting, "sheet": &d.Sheet,
		"dateOrder": &d.DateOrder, "timeZone": &d.TimeZone, "headerLine": &d.HeaderLine, "lastLine": &d.LastLine,
	} {
		value := body.Get(field)
		if value == nil || jsontext.IsEmpty(value) {
			continue
		}
		if !slices.Contains(dialectFormats[field], format) {
			return d, fault.New(fault.IllegalArgument, "field %q does not apply to the format %s", field, format)
		}
		if json.Unmarshal(value, into) == nil {
			continue
		}
		if _, isString := into.(*string); isString {
			return d, fault.New(fault.IllegalArgument, "field %q must be a string", field)
		}
		return d, fault.New(fault.IllegalArgument, "field %q must be a line number", field)
	}
	return d, d.Validate()
}

// parseMapping returns the mapping specified in a request body.
func parseMapping(format rows.Format, body jsontext.Value) (m rows.Mapping, err error) {
	columns, constants := body.Get("columns"), body.Get("constants")
	if max(len(columns), len(constants)) > maxMappingBytes {
		return m, fault.New(fault.IllegalArgument, `fields "columns" and "constants" must each have at most %d bytes`, maxMappingBytes)
	}
	var headers map[string]*string
	if columns != nil && json.Unmarshal(columns, &headers) != nil {
		return m, fault.New(fault.IllegalArgument, `field "columns" must map columns to new names, or to null to skip them`)
	}
	m.Columns = map[string]*string{}
	for name, header := range headers {
		m.Columns[casefold.String(strings.TrimSpace(name))] = header
	}
	if len(m.Columns) < len(headers) {
		return m, fault.New(fault.IllegalArgument, `field "columns" must name each column once`)
	}
	if constants != nil {
		var compact bytes.Buffer
		if !constants.IsObject() || json.Compact(&compact, constants) != nil {
			return m, fault.New(fault.IllegalArgument, `field "constants" must be an object`)
		}
		m.Constants = strings.TrimPrefix(compact.String(), "{}")
	}
	return m, m.Validate(format)
}

// parseFlag returns a boolean field of a request body.
func parseFlag(body jsontext.Value, field string, byDefault bool) (bool, error) {
	value := body.Get(field)
	if value == nil {
		return byDefault, nil
	}
	isSet, isBool := value.Bool()
	if !isBool {
		return false, fault.New(fault.IllegalArgument, "field %q must be true or false", field)
	}
	return isSet, nil
}

// parseRecords returns the [rows.Outline.Records] that a request body specifies or implies.
func parseRecords(format rows.Format, body jsontext.Value) (string, error) {
	field := body.Get("records")
	extension := strings.ToLower(path.Ext(text(body, "fileName")))
	records, _ := field.Text()
	switch {
	case field == nil && (extension == ".jsonl" || extension == ".ndjson"):
		return rows.TopLevel, nil
	case field == nil:
		return "", nil
	case format != rows.JSON:
		return "", fault.New(fault.IllegalArgument, `field "records" applies only to the format json`)
	case records == "" || len(records) > rows.MaxPathBytes:
		return "", fault.New(fault.IllegalArgument, `field "records" must be "." or a path of up to %d bytes, such as "data.items"`, rows.MaxPathBytes)
	}
	return records, nil
}

// parseOptions sets the fields of im that do not depend on the collection.
func (im *fileImport) parseOptions(body jsontext.Value) (err error) {
	if im.Format, err = parseFormat(body); err != nil {
		return err
	}
	if im.Dialect, err = parseDialect(im.Format, body); err != nil {
		return err
	}
	if im.Mapping, err = parseMapping(im.Format, body); err != nil {
		return err
	}
	if im.Outline.Records, err = parseRecords(im.Format, body); err != nil {
		return err
	}
	for field, into := range map[string]*bool{
		"typed": &im.Typed, "dryRun": &im.DryRun, "allowRecreate": &im.AllowRecreate, "allowStale": &im.AllowStale, "allowWidening": &im.AllowWidening,
	} {
		if *into, err = parseFlag(body, field, field == "typed"); err != nil {
			return err
		}
		needsKey := field == "allowRecreate" || field == "allowStale"
		if *into && needsKey && body.Get("key") == nil {
			return fault.New(fault.IllegalArgument, `field %q requires the field "key"`, field)
		}
	}
	return nil
}

// needsTableImports reports whether a node without [protocol.TableImports] would ignore an option.
func (im *fileImport) needsTableImports() bool {
	known := rows.Dialect{Separator: im.Dialect.Separator, Decimal: im.Dialect.Decimal}
	return im.DryRun || im.Format == rows.XLSX || !im.Mapping.IsZero() || im.Dialect != known
}

// exportLayout returns the initial layout of an export in the given dialect.
func exportLayout(format rows.Format, d rows.Dialect) (rows.Layout, error) {
	switch {
	case d != rows.Dialect{Decimal: d.Decimal}:
		return rows.Layout{}, fault.New(fault.IllegalArgument, `exports do not support encoding or separator; set decimal to "," for a file with semicolons`)
	case d.Decimal != "" && format != rows.CSV:
		return rows.Layout{}, fault.New(fault.IllegalArgument, "decimal applies only to the format csv")
	}
	return rows.Layout{DecimalComma: d.Decimal == ","}, d.Validate()
}
