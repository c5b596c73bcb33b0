package requests

import (
	"net/http"
	"slices"
	"strings"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/accesslog"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/guard/ledger"
)

// A caller without the admin role gets the requests that were sent under its name. It learns nothing
// that their responses would have hidden: no address, node, id of another request or internal error.

// ownClient returns the client of the caller's query, or an error if the query names another one.
func ownClient(caller *auth.Reader, named string) (string, error) {
	if !(ledger.Query{Client: named}).SelectsClient(caller.Name) {
		return "", artifact.Rejected("%s is not an admin of this mirror, and sees only its own requests; name no client",
			caller.Name)
	}
	return caller.Name, nil
}

// keepOwn reduces the results to the caller's requests. mayRead has the caller's permissions.
func keepOwn(results []nodeResult, caller *auth.Reader, mayRead func(modulePath string) bool) {
	for i := range results {
		r := &results[i]

		// The nodes ignore case, and also match addresses.
		r.Entries = slices.DeleteFunc(r.Entries, func(e requests.Entry) bool {
			return e.Client != caller.Name || e.For != ""
		})
		for j, e := range r.Entries {
			r.Entries[j] = asClientSaw(e, mayRead)
		}
	}
}

func asClientSaw(e requests.Entry, mayRead func(modulePath string) bool) requests.Entry {
	e.Err = e.Reason

	// Another token of the same name may have had more permissions.
	if !mayShow(e.Path, mayRead) {
		e.Path, e.Err = requests.HiddenPath, ""
	}

	// The steps of a refusal could show whether its module exists.
	isRefused := e.Status/100 == 4 && e.Status != http.StatusNotFound
	if isRefused || e.Path == requests.HiddenPath {
		steps := []trace.Step{{Kind: trace.Other, Took: e.Took}}
		if wait := timeAtBalancer(e); wait > 0 {
			steps = []trace.Step{e.Steps[0], {Kind: trace.Other, Took: e.Took - wait}}
		}
		e.Steps = steps
	}
	return e
}

// mayShow reports whether a path names no module that the caller may not read. The list has decoded
// paths, so that of a query with a percent sign names a module and cannot be parsed.
func mayShow(path string, mayRead func(modulePath string) bool) bool {
	if mv, ok := accesslog.ModuleOf(path); ok {
		return mayRead(mv.Path)
	}
	return !strings.Contains(path, "@")
}

// hideFromClient removes the names that the responses to the caller did not have.
func hideFromClient(list *api.RequestList, caller *auth.Reader) {
	list.Own = caller.Name
	list.Steps = api.SumSteps(withoutNames(list.Steps))
	for i, s := range list.Steps {
		list.Steps[i].Seconds = rounded(s.Seconds)
	}

	for i := range list.Requests {
		r := &list.Requests[i]
		r.Node, r.Address, r.Steps = "", "", withoutNames(r.Steps)
	}

	list.Notes = append(list.Notes, "this list has only the requests that were sent as "+caller.Name+
		"; an admin sees those of all clients, with their nodes")
	if len(list.Warnings) > 0 {
		list.Warnings = []string{"some requests of this period may be missing; an admin's list says why"}
	}
}

func withoutNames(steps []api.RequestStep) []api.RequestStep {
	for i := range steps {
		steps[i].Node, steps[i].Joined = "", ""
	}
	return steps
}
