package doctor

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"modmirror/mirror/auth/oidc"
)

// issuers checks that each OIDC issuer answers under its configured name, and publishes keys.
func (c *checker) issuers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	var wg sync.WaitGroup
	for _, i := range c.Issuers {
		wg.Go(func() { c.issuer(ctx, i) })
	}
	wg.Wait()
}

func (c *checker) issuer(ctx context.Context, i oidc.Issuer) {
	for _, doubt := range i.Warnings() {
		c.add(Warn, "oidc", "correct the entry on every node, and run modmirror reload", "%s", doubt)
	}

	err := oidc.Probe(ctx, i, c.Network.Transport)
	switch wrong, isWrong := errors.AsType[*oidc.WrongIssuerError](err); {
	case isWrong:
		c.add(Fail, "oidc", wrong.Advice(),
			"the issuer %s is wrong: its discovery document names %.200q", i.URL, wrong.Named)
	case err != nil:
		c.addFailedRequest("oidc", "the setting oidc", fmt.Errorf("the issuer %s: %w", i.URL, err))
	default:
		c.ok("oidc", "the issuer %s publishes its keys", i.URL)
	}
}
