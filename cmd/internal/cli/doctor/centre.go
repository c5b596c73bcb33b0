package doctor

import (
	"context"
	"errors"
	"net/http"

	"modmirror/mirror/base/credential"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/upstream"
)

// checkCentre checks that the central mirror is reachable and accepts this node's token. Only edges
// and followers that enforce another mirror's rules have a centre. It is their only upstream.
func (c *checker) checkCentre(ctx context.Context) {
	centre, _ := c.Node.Centre()
	if centre == "" {
		return
	}

	const tokenAdvice = "run modmirror token add NAME --edge at the primary mirror, and write its output into the token file"
	var secret string
	file, err := credential.Open(credential.Files{Token: c.Node.Edge.TokenFile}, "", nil)
	if err == nil {
		secret, _, err = edge.ParseToken(file.Login().Secret())
	}
	if err != nil {
		c.add(Fail, "upstream", tokenAdvice, "the token for the primary mirror: %v", err)
		return
	}

	list, _, err := upstream.OpenCentre(centre, func() string { return secret }, nil, c.Network)
	if err != nil {
		c.add(Fail, "upstream", "correct the URL of the primary mirror", "%v", err)
		return
	}
	defer list.Close()

	source := list.Entries()[0]
	if _, err := c.get(ctx, source.Below(""), "/healthz"); err != nil {
		c.addFailedRequest("upstream", "--edge or --follow", err)
		return
	}
	c.checkDateHeader(ctx, source.Below(""), "/healthz")

	requestCtx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	// Test the token by requesting the private index, which requires authentication.
	_, _, err = source.Below("").Ask(requestCtx, "/index", "private=1&limit=1", maxResponse)
	upstreamErr, answered := errors.AsType[*upstream.Error](err)
	switch {
	case err == nil:
		c.ok("upstream", "the primary mirror %s accepts the token", list)
	case answered && upstreamErr.Status == http.StatusUnauthorized:
		c.add(Fail, "upstream", tokenAdvice, "the primary mirror %s refuses the token", list)
		return
	default:
		c.addFailedRequest("upstream", "--edge or --follow", err)
	}

	for _, spec := range c.Databases {
		database := source.Below("/sumdb/" + spec.Name)
		if _, err := c.get(ctx, database, "/supported"); err != nil {
			c.add(Fail, "sumdb", "give this node the --sumdb of its primary mirror",
				"the primary mirror does not serve %s: %v", spec.Name, err)
			continue
		}

		c.ok("sumdb", "the primary mirror serves %s", spec.Name)
		if signed, err := c.get(ctx, database, "/latest"); err == nil {
			c.checkSecondSignature(database, spec, signed)
		}
	}
}
