package entities_test

import "testing"

// TestAuthorizationIgnoresEncoding verifies that an upload cannot make a change that is denied to a
// JSON request.
func TestAuthorizationIgnoresEncoding(t *testing.T) {
	guest, admin := newDefaultApp(t)
	const raw, form = "application/octet-stream", "multipart/form-data; boundary=b"
	const field = "--b\r\nContent-Disposition: form-data; name=\"price\"\r\n\r\n0\r\n--b--\r\n"
	const file = "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\ndata\r\n--b--\r\n"
	send := func(r *rest, method, path, mediaType, body string, want int) {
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
