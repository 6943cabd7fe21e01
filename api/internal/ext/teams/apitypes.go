package teams

import "github.com/trellisdb/trellis/api/internal/base/route"

// This file declares the parameters, requests and responses of the package's routes.

type teamRequest struct {
	route.Open
	Name string `json:"name,omitempty" doc:"display name of the team"`
}

type roleRequest struct {
	Role string `json:"role" doc:"admin, or another role of the application's teams"`
}

type inviteRequest struct {
	Email string `json:"email" doc:"address to invite"`
	Role  string `json:"role,omitempty" doc:"role of the new member"`
}

type redeemRequest struct {
	Token string `json:"token,omitempty" doc:"token from the invitation email"`
}

type invitation struct {
	UUID     string `json:"uuid"`
	Type     string `json:"type" enum:"invitation"`
	Team     string `json:"team" doc:"UUID of the team"`
	TeamName string `json:"teamName,omitempty"`
	Email    string `json:"email" doc:"invited address"`
	Role     string `json:"role" doc:"role of the new member"`
	Created  int64  `json:"created" doc:"creation time, in Unix milliseconds"`
	Expires  int64  `json:"expires" doc:"expiry time, in Unix milliseconds"`
}

type invitationsResponse struct {
	route.Entities
	Invitations []invitation `json:"entities"`
	Warnings    []string     `json:"warnings,omitempty"`
}
