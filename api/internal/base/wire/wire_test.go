package wire

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/visible/visibletest"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// allCodes extracts the error codes from the source of package fault, so that new codes are tested
// automatically.
func allCodes(t *testing.T) []fault.Code {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "../../../../internal/fault/fault.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	var codes []fault.Code
	ast.Inspect(file, func(n ast.Node) bool {
		spec, ok := n.(*ast.ValueSpec)
		if !ok {
			return true
		}
		if name, ok := spec.Type.(*ast.Ident); !ok || name.Name != "Code" {
			return true
		}
		for _, v := range spec.Values {
			if lit, ok := v.(*ast.BasicLit); ok {
				if s, err := strconv.Unquote(lit.Value); err == nil {
					codes = append(codes, fault.Code(s))
				}
			}
		}
		return true
	})
	if len(codes) < 40 {
		t.Fatalf("found only %d codes; this test no longer parses the source correctly", len(codes))
	}
	return codes
}

func TestErrorTable(t *testing.T) {
	for _, code := range allCodes(t) {
		r, ok := mappingFor(code)
		if !ok {
			t.Errorf("%s has no row", code)
			continue
		}
		if r.status < 400 || r.status > 599 {
			t.Errorf("%s: status %d", code, r.status)
		}
		if (fault.ClientError(fault.New(code, "")) != nil) != (r.status < 500) {
			t.Errorf("%s: status %d disagrees with fault.OfClient", code, r.status)
		}
		if (r.status == 503 || r.status == 429) != (r.retry > 0) {
			t.Errorf("%s: status %d, retry %d", code, r.status, r.retry)
		}
		if r.exception == "" && code != fault.PasswordPolicy && code != fault.Rejected && code != fault.FunctionsDisabled && code != fault.FunctionFailed {
			t.Errorf("%s has no exception", code)
		}
	}
	for code, want := range map[fault.Code]int{
		fault.OrganizationApplicationNotFound: 404, fault.Management: 400, fault.EntityNotFound: 404, fault.ServiceResourceNotFound: 404,
		fault.NotAllowed: 405, fault.Duplicate: 400, fault.ApplicationExists: 409, fault.Unauthorized: 401, fault.InvalidGrant: 400,
		fault.EntityTooLarge: 413, fault.NotImplemented: 501, fault.NoQuorum: 503, fault.Uncaught: 500, "new_and_unknown": 500,
	} {
		if got := Status(code); got != want {
			t.Errorf("Status(%s) = %d, want %d", code, got, want)
		}
	}
}

func TestProblems(t *testing.T) {
	for name, tc := range map[string]struct {
		err      error
		status   int
		code     fault.Code
		wantText string
	}{
		"fault":         {fault.New(fault.Duplicate, "taken"), 400, fault.Duplicate, "taken"},
		"wrapped fault": {fmt.Errorf("save: %w", fault.Wrap(errors.New("disk"), fault.Overloaded, "full")), 503, fault.Overloaded, "full"},
		"not a fault":   {errors.New("/secret/place"), 500, fault.Uncaught, "Internal error"},
		"corrupt":       {fault.New(fault.Corrupt, "key 0x12"), 500, fault.Uncaught, "Internal error"},
		"no row":        {fault.New("new_and_unknown", "hush"), 500, fault.Uncaught, "Internal error"},
		"deadline":      {fmt.Errorf("wait: %w", context.DeadlineExceeded), 503, fault.Timeout, "may or may not have been applied"},
	} {
		p := toProblem(tc.err)
		text := string(appendProblem(nil, &p, 1500000000000, 7))
		if p.status != tc.status || p.code != tc.code || !strings.Contains(text, tc.wantText) || p.id.IsZero() != (tc.status != 500) {
			t.Errorf("%s: %d %s", name, p.status, text)
		}
		if !json.Valid([]byte(text)) || strings.Contains(text, "secret") || strings.Contains(text, "0x12") || strings.Contains(text, "disk") || strings.Contains(text, "hush") {
			t.Errorf("%s: %s", name, text)
		}
	}
	p := toProblem(OAuth(fault.New(fault.InvalidGrant, "invalid username or password")))
	if text := string(appendProblem(nil, &p, 1, 1)); text != `{"error":"invalid_grant","error_description":"invalid username or password"}` || p.status != 400 {
		t.Errorf("%d %s", p.status, text)
	}
	if err := OAuth(fault.New(fault.Overloaded, "full")); !fault.Is(err, fault.Overloaded) {
		t.Errorf("a full queue became %v", err)
	}
	if p := toProblem(Challenge(fault.New(fault.Unauthorized, "no"))); !p.challenge || p.status != 401 {
		t.Errorf("%+v", p)
	}
}

func TestSplitPath(t *testing.T) {
	for path, want := range map[string]string{
		"": "", "/": "", "//": "", "/a/b": "a|b", "a//b/": "a|b", "/a%2Fb/c": "a/b|c", "/a+b": "a+b", "/%C3%BC": "ü", "/../.": "..|.", "/a;b=c": "a;b=c", "/%25": "%",
	} {
		got, err := splitPath(nil, path)
		if err != nil || strings.Join(got, "|") != want {
			t.Errorf("splitPath(%q) = %q, %v", path, got, err)
		}
	}
	for _, path := range []string{"/%", "/%2", "/%zz", "/a%00", "/%ff", "/\xff", "/a\x00b", strings.Repeat("/a", maxSegments+1)} {
		if got, err := splitPath(nil, path); !fault.Is(err, fault.IllegalArgument) {
			t.Errorf("splitPath(%.20q) = %q, %v", path, got, err)
		}
	}
}

func FuzzSplitPath(f *testing.F) {
	for _, s := range []string{"/a/b", "/%2F%2f/%", "//a;b/%C3%BC", "/..//.", "/a%00"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, path string) {
		segments, err := splitPath(nil, path)
		if err != nil {
			if !fault.Is(err, fault.IllegalArgument) {
				t.Fatal(err)
			}
			return
		}
		var again strings.Builder
		for _, s := range segments {
			if s == "" || strings.ContainsRune(s, 0) || !json.Valid(jsontext.AppendString(nil, s)) {
				t.Fatalf("segment %q of %q", s, path)
			}
			again.WriteByte('/')
			for i := 0; i < len(s); i++ {
				fmt.Fprintf(&again, "%%%02x", s[i])
			}
		}
		if twice, err := splitPath(nil, again.String()); err != nil || strings.Join(twice, "\x00") != strings.Join(segments, "\x00") {
			t.Fatalf("splitPath(%q) = %q, but a round trip returned %q, %v", path, segments, twice, err)
		}
	})
}

func TestCheckJSON(t *testing.T) {
	for _, good := range []string{
		`{}`, ` [1] `, `"x"`, `-0.5e-3`, `{"a":"{[\"]}"}`, `[9223372036854775807,1e308]`, strings.Repeat("[", MaxDepth) + strings.Repeat("]", MaxDepth),
		`"` + strings.Repeat("[", 1000) + `"`, `"\\"`, `["\\","["]`,
	} {
		if err := CheckJSON([]byte(good)); err != nil {
			t.Errorf("%.40s: %v", good, err)
		}
	}
	for _, bad := range []string{
		``, ` `, `{`, `"`, `"\`, `{"a"}`, `[1,]`, `01`, `+1`, `1.`, `.5`, `NaN`, `Infinity`, `1e999`, `-1e999`, `{'a':1}`, "\"\x01\"", "\"\xff\"", "\xef\xbb\xbf{}", `{}{}`,
		strings.Repeat("[", MaxDepth+1) + strings.Repeat("]", MaxDepth+1), strings.Repeat("9", 400), strings.Repeat("1", 2000) + "e-1999",
	} {
		if err := CheckJSON([]byte(bad)); !fault.Is(err, fault.JSONParse) {
			t.Errorf("%.40q: %v", bad, err)
		}
	}
}

// FuzzCheckJSON verifies that encoding/json accepts all input that CheckJSON accepts.
func FuzzCheckJSON(f *testing.F) {
	for _, s := range []string{`{}`, `[1,"a"]`, `"\u0000"`, `1e400`, `[[[]]]`, `"\`} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		err := CheckJSON(text)
		if err != nil {
			if !fault.Is(err, fault.JSONParse) {
				t.Fatal(err)
			}
			return
		}
		var v any
		if err := json.Unmarshal(text, &v); err != nil {
			t.Fatalf("%q was accepted, but json.Unmarshal failed: %v", text, err)
		}
	})
}

func TestAppendString(t *testing.T) {
	for _, s := range []string{"", "plain", "a\"b\\c", "\x00\x1f\n\r\t", "ü日本😀", "</script>", "\u2028\u2029", "a\xffb", "\xed\xa0\x80", "\xff"} {
		quoted := jsontext.AppendString(nil, s)
		var back string
		if err := json.Unmarshal(quoted, &back); err != nil || back != string([]rune(s)) {
			t.Errorf("%q: %s, %v", s, quoted, err)
		}
		if strings.ContainsAny(string(quoted), "<\u2028\u2029\x00\n") {
			t.Errorf("%q: %s is not safe in a script", s, quoted)
		}
	}
}

func TestAppendEntity(t *testing.T) {
	id, _ := entity.ParseID("83e9b7ea-e8f5-11e2-84df-e94123890c7a")
	e := entity.Entity{ID: id, Created: 1, Modified: 2, JSON: []byte(`{"name":"milk"}`)}
	got := string(AppendEntity(nil, visibletest.Whole(t, e), &Shape{Type: "item", Path: "/items"}, nil))
	if want := `{"uuid":"` + id.String() + `","type":"item","created":1,"modified":2,"name":"milk","metadata":{"path":"/items/` + id.String() + `","etag":"0.2"}}`; got != want {
		t.Errorf("%s\nwant %s", got, want)
	}
	e.JSON = []byte(`{}`)
	got = string(AppendEntity(nil, visibletest.Whole(t, e), &Shape{Type: `o"dd`, Path: `/o"dds`, Sets: []Set{{"a", "b"}}, Collections: []string{"c", "d"}}, nil))
	if !json.Valid([]byte(got)) || !strings.Contains(got, `"sets":{"a":"/o\"dds/`+id.String()+`/b"},"collections":{"c":`) {
		t.Errorf("%s", got)
	}
}

func TestZeroEntityEncodesAsNothing(t *testing.T) {
	hidden, shape, req := &visible.Entity{}, &Shape{Type: "item", Path: "/items"}, &Request{}
	if got := append(AppendEntity(nil, hidden, shape, nil), req.EncodeOrTruncate(hidden, shape)...); len(got) > 0 {
		t.Errorf("got %s, want nothing", got)
	}
	if resp := (&Response{req: req}).Append(hidden, shape, nil); resp.Len() > 0 || len(resp.entities) > 0 {
		t.Errorf("response has %d entities: %s", resp.Len(), resp.entities)
	}
}

func TestKindOf(t *testing.T) {
	for _, tc := range []struct {
		contentType, body string
		want              BodyKind
	}{
		{"", "", NoBody}, {"application/json", "", NoBody}, {"application/json", "x", JSONBody}, {"Application/JSON;charset=x", "x", JSONBody},
		{"text/plain", " {", JSONBody}, {"application/x-www-form-urlencoded", "{", JSONBody}, {"application/x-www-form-urlencoded; charset=utf-8", "a=b", FormBody},
		{"multipart/form-data; boundary=x", "{", MultipartBody}, {"application/octet-stream", "[", OtherBody}, {"text/plain", "a", OtherBody}, {"", "a=b", OtherBody},
		{"application/hal+json", "x", JSONBody}, {"text/plain", "\ufeff{", JSONBody}, {"application/json", "\ufeff", NoBody},
	} {
		if got, _ := kindOf([]byte(tc.contentType), []byte(tc.body)); got != tc.want {
			t.Errorf("%q %q: %d, want %d", tc.contentType, tc.body, got, tc.want)
		}
	}
}
