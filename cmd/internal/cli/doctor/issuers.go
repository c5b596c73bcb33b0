package doctor

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"modmirror/mirror/auth/oidc"
)

// checkIssuers checks that each OIDC issuer publishes signing keys, and that its discovery document
// contains the configured issuer URL.
func (c *checker) checkIssuers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	var wg sync.WaitGroup
	for _, i := range c.Node.Access.OIDC {
		wg.Go(func() { c.checkIssuer(ctx, i) })
	}
	wg.Wait()
}

func (c *checker) checkIssuer(ctx context.Context, issuer oidc.Issuer) {
	for _, warning := range issuer.Warnings() {
		c.add(Warn, "oidc", "correct the entry on every node, and run modmirror reload", "%s", warning)
	}

	err := oidc.Probe(ctx, issuer, c.Network.Transport)
	issuerErr, isWrong := errors.AsType[*oidc.WrongIssuerError](err)
	switch {
	case isWrong:
		c.add(Fail, "oidc", issuerErr.Advice(),
			"the issuer %s is wrong: its discovery document names %.200q", issuer.URL, issuerErr.Named)
	case err != nil:
		c.addFailedRequest("oidc", "the setting oidc", fmt.Errorf("the issuer %s: %w", issuer.URL, err))
	default:
		c.ok("oidc", "the issuer %s publishes its keys", issuer.URL)
	}
}
