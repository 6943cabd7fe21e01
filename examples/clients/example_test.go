package clients

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"reflect"
	"strings"
	"testing"

	"example.com/clients/shop"
)

// lossyTransport delivers every request, but replaces the first three responses with failures.
type lossyTransport struct{ attempts int }

func (l *lossyTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := http.DefaultTransport.RoundTrip(req)
	if l.attempts++; err != nil || l.attempts > 3 {
		return resp, err
	}
	resp.Body.Close()
	if status := []int{0, 429, 503}[l.attempts-1]; status != 0 {
		return &http.Response{StatusCode: status, Body: http.NoBody}, nil
	}
	return nil, io.ErrUnexpectedEOF
}

// TestExamples uses the application that clients.test.js prepares.
func TestExamples(t *testing.T) {
	equal := func(got, want any) {
		t.Helper()
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("got %v (%[1]T), want %v (%[2]T)", got, want)
		}
	}
	ctx, url := t.Context(), os.Getenv("APP_URL")
	c, err := connect(url, "")
	equal(err, nil)
	_, err = signIn(ctx, c, "ana", "sunny-day-1", func() string { return "wrong" })
	if failure, _ := errors.AsType[apiError](err); failure.code != "mfa_invalid_code" {
		t.Fatalf("got %v, want mfa_invalid_code", err)
	}
	token, err := signIn(ctx, c, "ana", "sunny-day-1", func() string { return os.Getenv("MFA_CODE") })
	equal(err, nil)
	c, err = connect(url, token)
	equal(err, nil)

	for name, price := range map[string]float64{"tea": 2, "lamp": 30, "house": 1234567.89} {
		equal(createItem(ctx, c, name, price), nil)
	}
	list := func() []shop.TypeItem {
		items, err := listItems(ctx, c, 2)
		equal(err, nil)
		equal(len(items), 3)
		return items
	}
	equal(list()[2].Price, 1234567.89)

	tea, changed := list()[0], apiError{412, "precondition_failed"}
	equal(setPrice(ctx, c, tea, 2.5), nil)
	equal(setPrice(ctx, c, tea, 9), changed)
	equal(list()[0].Note, new("new")) // The update has not removed the other properties.
	var update shop.TypeItemUpdate
	update.Note.SetNull()
	_, err = check(c.PutItemsByEntityWithResponse(ctx, "tea", nil, update))
	equal(err, nil)
	equal(list()[0].Note == nil, true)

	lossy := &lossyTransport{}
	http.DefaultClient.Transport = lossy
	equal(placeOrder(ctx, c, tea), nil)
	equal(lossy.attempts, 4)
	equal(list()[0].Stock, int64(1))

	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	var sizes []int
	err = watch(watching, c, "stock > 0", func(items map[string]shop.Entity) {
		if sizes = append(sizes, len(items)); len(sizes) == 1 {
			equal(placeOrder(ctx, c, tea), nil)
		} else {
			cancel()
		}
	})
	equal(err, context.Canceled)
	equal(sizes, []int{3, 2})
	equal(placeOrder(ctx, c, tea), changed)

	total, err := quote(ctx, c, "tea", 3)
	equal(err, nil)
	equal(total, 7.5)

	for _, content := range []string{"\x00\xff\x80", "[1]"} {
		var file strings.Builder
		equal(upload(ctx, c, "tea", strings.NewReader(content)), nil)
		equal(download(ctx, c, "tea", &file), nil)
		equal(file.String(), content)
	}
	equal(download(ctx, c, "lamp", io.Discard) != nil, true)

	equal(registerDevice(ctx, c, "5f0c7a1e-93b2-4c11-8a55-0d6f3e2b7c90", "ios", "ab12cd34"), nil)
	devices, err := check(c.GetUsersDevicesWithResponse(ctx, "me", nil))
	equal(err, nil)
	equal(devices.JSON200.Entities[0].AdditionalProperties["ios.notifier.id"], "ab12cd34")
}
