// Package clients contains the Go examples of docs/guides/other-languages.md. It imports a
// generated package, so run its test with "make test-generated".
package clients

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net/http"
	"strconv"
	"time"

	"example.com/clients/shop"
)

type client = shop.ClientWithResponses

func connect(url, token string) (*client, error) {
	authorize := func(_ context.Context, req *http.Request) error {
		if token != "" {
			req.Header.Set("Authorization", "Bearer "+token)
		}
		return nil
	}
	return shop.NewClientWithResponses(url,
		shop.WithRequestEditorFn(authorize), shop.WithHTTPClient(retrier{http.DefaultClient}))
}

type response interface {
	StatusCode() int
	GetJSONDefault() *shop.Error
}

// apiError is a response with a status other than 200.
type apiError struct {
	status int
	code   string
}

func (e apiError) Error() string { return fmt.Sprintf("status %d: %s", e.status, e.code) }

// check converts an error response to an error.
func check[R response](resp R, err error) (R, error) {
	if err != nil {
		return resp, err
	}
	if resp.StatusCode() == http.StatusOK {
		return resp, nil
	}
	failure := apiError{status: resp.StatusCode()}
	if body := resp.GetJSONDefault(); body != nil {
		failure.code = body.Error
	}
	return resp, failure
}

func signIn(ctx context.Context, c *client, user, password string, prompt func() string) (string, error) {
	resp, err := check(c.PostTokenWithResponse(ctx, nil, shop.AccountsTokenRequest{
		GrantType: new(shop.AccountsTokenRequestGrantTypePassword),
		Username:  &user,
		Password:  &password,
	}))
	if errors.Is(err, apiError{http.StatusForbidden, "mfa_required"}) {
		resp, err = check(c.PostTokenWithResponse(ctx, nil, shop.AccountsTokenRequest{
			GrantType: new(shop.AccountsTokenRequestGrantTypeMfa),
			MfaToken:  resp.JSONDefault.MfaToken,
			MfaCode:   new(prompt()),
		}))
	}
	if err != nil {
		return "", err
	}
	return *resp.JSON200.AccessToken, nil
}

func createItem(ctx context.Context, c *client, name string, price float64) error {
	_, err := check(c.PostItemsWithResponse(ctx, nil, shop.TypeItemCreate{Name: name, Price: price}))
	return err
}

func listItems(ctx context.Context, c *client, pageSize int) ([]shop.TypeItem, error) {
	var items []shop.TypeItem
	params := shop.GetItemsParams{Ql: new("price > 0 order by price"), Limit: &pageSize}
	for {
		resp, err := check(c.GetItemsWithResponse(ctx, &params))
		if err != nil {
			return nil, err
		}
		items = append(items, resp.JSON200.Entities...)
		params.Cursor = resp.JSON200.Cursor
		if params.Cursor == nil {
			return items, nil
		}
	}
}

func setPrice(ctx context.Context, c *client, item shop.TypeItem, price float64) error {
	params := shop.PutItemsByEntityParams{IfMatch: item.Metadata.Etag}
	_, err := check(c.PutItemsByEntityWithResponse(ctx, item.Uuid, &params, shop.TypeItemUpdate{Price: &price}))
	return err
}

func placeOrder(ctx context.Context, c *client, item shop.TypeItem) error {
	_, err := check(c.PostBatchWithResponse(ctx, nil, shop.BatchRequest{
		Operations: []shop.BatchesOperationRequest{
			{Method: "POST", Path: "/orders", Body: &map[string]any{"item": item.Uuid}},
			{Method: "PUT", Path: "/items/" + item.Uuid, If: new("stock >= 1"), Add: &map[string]any{"stock": -1}},
		},
	}))
	return err
}

func quote(ctx context.Context, c *client, item string, n int) (float64, error) {
	resp, err := check(c.PostFunctionsByNameWithResponse(ctx, "quote", nil, map[string]any{"item": item, "n": n}))
	if err != nil {
		return 0, err
	}
	var result struct{ Data struct{ Total float64 } }
	err = json.Unmarshal(resp.Body, &result)
	return result.Data.Total, err
}

func upload(ctx context.Context, c *client, item string, file io.Reader) error {
	_, err := check(c.PutItemsByEntityWithBodyWithResponse(ctx, item, nil, "application/octet-stream", file))
	return err
}

func download(ctx context.Context, c *client, item string, w io.Writer) error {
	resp, err := c.GetEntityFile(ctx, "items", item, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		_, err = check(shop.ParseGetEntityFileResponse(resp))
		return err
	}
	_, err = io.Copy(w, resp.Body)
	return err
}

// retrier sends a request up to six times, with the same idempotency key.
type retrier struct{ next shop.HttpRequestDoer }

func (r retrier) Do(req *http.Request) (*http.Response, error) {
	if req.Method != http.MethodGet && req.Header.Get("Idempotency-Key") == "" {
		req.Header.Set("Idempotency-Key", rand.Text())
	}
	replayable := req.Body == nil || req.GetBody != nil
	for attempt := 1; ; attempt++ {
		resp, err := r.next.Do(req)
		temporary := err != nil || resp.StatusCode == 429 || (resp.StatusCode >= 502 && resp.StatusCode <= 504)
		if !temporary || !replayable || attempt == 6 {
			return resp, err
		}
		backoff := 100 * time.Millisecond << attempt
		delay := backoff/2 + mathrand.N(backoff/2)
		if err == nil {
			seconds, _ := strconv.Atoi(resp.Header.Get("Retry-After"))
			delay += time.Duration(seconds) * time.Second
			resp.Body.Close()
		}
		select {
		case <-time.After(delay):
		case <-req.Context().Done():
			return nil, req.Context().Err()
		}
		req = req.Clone(req.Context())
		if req.GetBody != nil {
			if req.Body, err = req.GetBody(); err != nil {
				return nil, err
			}
		}
	}
}

// watch calls render with each complete result, until a request fails or ctx is canceled.
func watch(ctx context.Context, c *client, ql string, render func(map[string]shop.Entity)) error {
	items := map[string]shop.Entity{}
	params := shop.GetCollectionChangesParams{Ql: &ql, Wait: new(30)}
	for {
		resp, err := check(c.GetCollectionChangesWithResponse(ctx, "items", &params))
		if err != nil {
			return err
		}
		message := resp.JSON200
		if message.Reset != nil && *message.Reset {
			clear(items)
		}
		for _, change := range message.Changes {
			if change.Set != nil {
				items[change.Set.Uuid] = *change.Set
			} else if change.Out != nil {
				delete(items, *change.Out)
			}
		}
		params.Since = &message.Position
		if !message.More {
			render(items)
		}
	}
}

func registerDevice(ctx context.Context, c *client, device, notifier, pushToken string) error {
	properties := map[string]any{notifier + ".notifier.id": pushToken}
	if _, err := check(c.PutEntityWithResponse(ctx, "devices", device, nil, properties)); err != nil {
		return err
	}
	_, err := check(c.PostUsersDevicesByTargetWithResponse(ctx, "me", device, nil))
	return err
}
