package doctor

import (
	"context"
	"errors"
	"net/http"

	"modmirror/mirror/base/credential"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/upstream"
)

// centre checks the only source of an edge or an obeying follower, and the token for it.
func (e *exam) centre(ctx context.Context) {
	if e.Centre == "" {
		return
	}

	const newToken = "run modmirror token add NAME --edge at the centre, and write its output into the token file"
	var secret string
	file, err := credential.Open(credential.Files{Token: e.CentreTokenFile}, "", nil)
	if err == nil {
		secret, _, err = edge.ParseToken(file.Login().Secret())
	}
	if err != nil {
		e.add(Fail, "upstream", newToken, "the token for the centre: %v", err)
		return
	}
	list, _, err := upstream.OpenCentre(e.Centre, func() string { return secret }, nil, e.Network)
	if err != nil {
		e.add(Fail, "upstream", "correct the URL of the centre", "%v", err)
		return
	}
	defer list.Close()

	source := list.Entries()[0]
	if _, err := e.get(ctx, source.Below(""), "/healthz"); err != nil {
		e.failed("upstream", "--edge or --follow", err)
		return
	}
	e.date(ctx, source.Below(""), "/healthz")

	asking, cancel := context.WithTimeout(ctx, e.Timeout)
	defer cancel()
	_, _, err = source.Below("").Ask(asking, "/index", "private=1&limit=1", maxResponse) // it needs a valid token
	switch answer, answered := errors.AsType[*upstream.Error](err); {
	case err == nil:
		e.ok("upstream", "the centre %s accepts the token", list)
	case answered && answer.Status == http.StatusUnauthorized:
		e.add(Fail, "upstream", newToken, "the centre %s refuses the token", list)
		return
	default:
		e.failed("upstream", "--edge or --follow", err)
	}
	for _, spec := range e.Databases {
		if _, err := e.get(ctx, source.Below("/sumdb/"+spec.Name), "/supported"); err != nil {
			e.add(Fail, "sumdb", "give this node the --sumdb of its centre", "the centre does not serve %s: %v", spec.Name, err)
		} else {
			e.ok("sumdb", "the centre serves %s", spec.Name)
		}
	}
}
