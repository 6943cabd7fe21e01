package functions_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// TestAuthorizationIgnoresEncoding verifies that an upload cannot make a change that is denied to a
// JSON request.
func TestAuthorizationIgnoresEncoding(t *testing.T) {
	guest, admin := apitest.NewPrivateApp(t)
	const raw, form = "application/octet-stream", "multipart/form-data; boundary=b"
	const field = "--b\r\nContent-Disposition: form-data; name=\"price\"\r\n\r\n0\r\n--b--\r\n"
	const file = "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\ndata\r\n--b--\r\n"
	send := func(r *apitest.Rest, method, path, mediaType, body string, want int) {
		t.Helper()
		headers := []string{"Content-Type", mediaType}
		if r.Token != "" {
			headers = append(headers, "Authorization", "Bearer "+r.Token)
		}
		if status, _, text := r.Exchange(method, r.App+path, body, headers...); status != want {
			t.Errorf("%s %s as %s: got %d %.200s, want %d", method, path, mediaType, status, text, want)
		}
	}
	id := admin.OK("POST", "/devices", `{"name":"phone"}`).Entity()["uuid"].(string)
	for mediaType, body := range map[string]string{"application/json": `{"a":1}`, form: file, raw: "data", "image/png": "data"} {
		send(guest, "PUT", "/devices/phone", mediaType, body, 401)
		send(guest, "PUT", "/devices/"+id, mediaType, body, 200)
	}

	admin.OK("POST", "/roles/guest/permissions", `{"permission":"post:/orders/**"}`)
	guest.OK("POST", "/orders", `{"name":"o","price":5}`)
	send(guest, "POST", "/orders/o", form, field, 401)
	send(guest, "POST", "/orders/o", form, file, 200)
	send(guest, "POST", "/orders/o", raw, "data", 401)
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"put:/orders/o"}`)
	send(guest, "POST", "/orders/o", form, field, 200)
	send(guest, "POST", "/orders/o", raw, "data", 200)

	admin.OK("POST", "/notifiers", `{"name":"web","provider":"noop"}`)
	send(admin, "POST", "/notifiers/web", form, field, 405)
}

// callbackReader is an empty reader that calls a function when it is read.
type callbackReader func() error

func (f callbackReader) Read([]byte) (int, error) {
	if err := f(); err != nil {
		return 0, err
	}
	return 0, io.EOF
}

// TestSlowUploadCannotReplaceFile verifies that the post permission is not sufficient to replace a
// file that was added while the server was receiving the request body.
func TestSlowUploadCannotReplaceFile(t *testing.T) {
	guest, admin := apitest.NewPrivateApp(t)
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"post:/orders/**"}`)
	admin.OK("POST", "/orders", `{"name":"o"}`)
	upload := func(body io.Reader) (int, error) {
		req, err := http.NewRequestWithContext(t.Context(), "POST", guest.URL+guest.App+"/orders/o", body)
		if err != nil {
			return 0, err
		}
		req.Header.Set("Content-Type", "application/octet-stream")
		a, err := guest.Send(req)
		return a.Status, err
	}
	// The first part exceeds the socket buffers, so the handler has started before the callback runs.
	status, err := upload(io.MultiReader(bytes.NewReader(make([]byte, 16<<20)), callbackReader(func() error {
		_, err := upload(bytes.NewReader([]byte("first")))
		return err
	})))
	if err != nil || status != 401 {
		t.Errorf("slow upload: got %d, %v, want 401", status, err)
	}
}

// TestStoringUploadCannotReplaceFile is like TestSlowUploadCannotReplaceFile, but adds the file
// while the server is storing the chunks of the upload.
func TestStoringUploadCannotReplaceFile(t *testing.T) {
	var interrupt atomic.Pointer[func()]
	s := newGatedShop(t, 256<<20, resttest.Evaluators, func(context.Context, command.Command) error {
		if f := interrupt.Swap(nil); f != nil {
			(*f)()
		}
		return nil
	})
	s.AsAdmin("POST", "/roles/guest/permissions", `{"permission":"post:/orders/**"}`)
	s.AsAdmin("POST", "/orders", `{"name":"o"}`)
	s.AsAdmin("PUT", "/orders/_settings", `{"rules":{"read":"true","update":"true"}}`)
	upload := func(body string) int {
		return rawResult(s, "POST", resttest.ShopPath+"/orders/o", body, "Content-Type", "application/octet-stream").Status
	}
	interrupt.Store(new(func() {
		if status := upload("first"); status != 200 {
			t.Errorf("first upload: got %d, want 200", status)
		}
	}))
	if status := upload(strings.Repeat("x", 1<<20)); status != 401 {
		t.Errorf("overtaken upload: got %d, want 401", status)
	}
}
