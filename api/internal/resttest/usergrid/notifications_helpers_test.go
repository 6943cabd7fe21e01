package usergrid_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// notificationClient extends the REST test client with helpers for one feature.
type notificationClient struct{ *apitest.Rest }

func newNotificationClient(t *testing.T) *notificationClient {
	return &notificationClient{apitest.NewRest(t)}
}

// notificationClientFor returns a test client for a server that is already running.
func notificationClientFor(t *testing.T, s *apitest.Server, token string) *notificationClient {
	return &notificationClient{&apitest.Rest{T: t, Server: s, Token: token}}
}

func (r *notificationClient) as(token string) *notificationClient {
	return &notificationClient{r.As(token)}
}

// closed returns clients for an application whose guests and users have only the default
// permissions of a new application.
func closed(t *testing.T) (guest, admin *notificationClient) {
	g, a := apitest.NewPrivateApp(t)
	return &notificationClient{g}, &notificationClient{a}
}
