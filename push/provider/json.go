package provider

import (
	"bytes"
	"encoding/json"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// Members parses a JSON object and returns its members in order. If a name is repeated, the last
// value is used. The values do not alias raw.
func Members(raw json.RawMessage) (jsontext.Fields, error) {
	var compact bytes.Buffer
	if err := json.Compact(&compact, raw); err != nil {
		return nil, err
	}
	all, err := jsontext.ParseFields(compact.Bytes())
	members, at := all[:0], map[string]int{}
	for _, m := range all {
		if i, ok := at[m.Name]; ok {
			members[i] = m
			continue
		}
		at[m.Name] = len(members)
		members = append(members, m)
	}
	return members, err
}

// Object encodes members as a JSON object. It encodes their names with [Marshal].
func Object(members jsontext.Fields) json.RawMessage {
	var b jsontext.Builder
	for _, m := range members {
		b.Key(Marshal(m.Name)).Raw(m.Value)
	}
	return b.Finish()
}

// Marshal encodes a value as JSON without HTML escaping. It returns null if the value cannot be
// encoded, which never happens for strings, numbers or maps of them.
func Marshal(value any) json.RawMessage {
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	if err := e.Encode(value); err != nil {
		return json.RawMessage("null")
	}
	return bytes.TrimRight(out.Bytes(), "\n")
}

// JSONString decodes a string from valid JSON. It returns false if raw is not a string.
func JSONString(raw json.RawMessage) (string, bool) {
	raw = bytes.TrimSpace(raw)
	if len(raw) < 2 || raw[0] != '"' {
		return "", false
	}
	return jsontext.Unquote(raw), true
}

// IsObject reports whether raw, which must be valid JSON, is an object.
func IsObject(raw json.RawMessage) bool {
	return jsontext.First(raw) == '{'
}

// ReceiptPayload returns raw in the form stored in a receipt. An object is returned unchanged, and
// any other value is wrapped as {"payload": value}.
func ReceiptPayload(raw json.RawMessage) json.RawMessage {
	if IsObject(raw) {
		return raw
	}
	return Object(jsontext.Fields{{Name: "payload", Value: raw}})
}

// MaxTokenBytes is the maximum length of Token.Text for string tokens. It exceeds the token length
// of every push service.
const MaxTokenBytes = 4 << 10

// TextToken parses a device token that is a JSON string. Most providers use it to implement
// Provider.Token. An oversized token is truncated, and is later rejected by the push service.
func TextToken(value json.RawMessage) (Token, bool) {
	text, ok := JSONString(value)
	text = strings.Clone(fault.Truncate(text, MaxTokenBytes)) // Do not retain the part that is cut off.
	return Token{Text: text, Display: text}, ok && text != ""
}

// MaxRawPayload is the maximum size of a payload as submitted, in bytes. It leaves room for escapes
// and options in the largest payload that any push service accepts.
const MaxRawPayload = 128 << 10

// CheckRawPayload returns an IllegalArgument error if a payload is too large to be parsed.
func CheckRawPayload(raw json.RawMessage) error {
	if len(raw) > MaxRawPayload {
		return fault.New(fault.IllegalArgument, "payload must be at most %d bytes long (got %d)", MaxRawPayload, len(raw))
	}
	return nil
}
