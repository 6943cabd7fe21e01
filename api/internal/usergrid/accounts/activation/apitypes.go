package activation

import "github.com/trellisdb/trellis/api/internal/base/route"

// This file declares the parameters, requests and responses of the package's routes.

// PageOrJSON is the response of a route that serves both browsers and API clients.
var PageOrJSON = route.Content{"text/html": route.File{}, route.JSON: emailLinkResult{}}

type emailLinkResult struct {
	route.Envelope
	Status string `json:"status,omitempty" doc:"confirmed_awaiting_activation if approval is still required"`
}

// LinkParams declares the query parameters of an emailed link.
type LinkParams struct {
	Token string `json:"token,omitempty" doc:"token from the link in the email"`
}

type activateParams struct {
	LinkParams
	Confirm bool `json:"confirm,omitempty" doc:"whether to send a notification email"`
}

type linkRequest struct {
	Token    string `json:"token" doc:"token from the link in the email"`
	Password string `json:"password,omitempty" doc:"password of the account, which proves the address"`
}
