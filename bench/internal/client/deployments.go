package client

import (
	"fmt"
	"net/http"
)

// Deployments changes the settings and functions of an application together, through one node.
type Deployments Functions

// Deployment is the state of a deployment.
type Deployment struct {
	ID           int
	State, Error string
	Progress     struct{ Scanned int }
}

// Submit deploys an ES module and the settings of the given collections. It does not wait for a
// large build.
func (d Deployments) Submit(code string, collections map[string]any) (Deployment, error) {
	var config struct{ Data map[string]any }
	if err := Functions(d).call(http.MethodGet, "/config", nil, &config); err != nil {
		return Deployment{}, err
	}
	config.Data["collections"] = collections // The server keeps the omitted collections.
	config.Data["autoCreateCollections"] = true
	parts := map[string]any{"config": config.Data, "functions": map[string]string{"code": code}}
	var result struct{ Data Deployment }
	err := Functions(d).call(http.MethodPost, "/deployments?allowDestructive=true&allowWidening=true", parts, &result)
	return result.Data, err
}

// Get returns the deployment with the given ID.
func (d Deployments) Get(id int) (Deployment, error) {
	var result struct{ Data Deployment }
	err := Functions(d).call(http.MethodGet, fmt.Sprint("/deployments/", id), nil, &result)
	return result.Data, err
}
