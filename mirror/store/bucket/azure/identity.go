package azure

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/cloud"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"

	"modmirror/mirror/store/bucket/rest"
)

const (
	scope      = "https://storage.azure.com/.default"
	fileAdvice = "put an account key or a SAS into --bucket-secret-key-file"
)

// A signIn returns the SDK's client for one identity of Microsoft Entra ID.
type signIn func(policy.ClientOptions) (azcore.TokenCredential, error)

// chooseIdentity returns the first identity that is configured. DefaultAzureCredential is not used,
// because it probes the metadata address, runs programs, and falls back to other identities.
func chooseIdentity(c rest.Config, network *rest.Network) (rest.Source, error) {
	env := func(name string) string { return strings.TrimSpace(c.Env[name]) }
	tenant, client := env("AZURE_TENANT_ID"), env("AZURE_CLIENT_ID")
	password, tokenFile := env("AZURE_CLIENT_SECRET"), env("AZURE_FEDERATED_TOKEN_FILE")
	hasAgent := env("IDENTITY_ENDPOINT") != "" && env("IDENTITY_HEADER") != "" // as in Container Apps

	// Instance discovery is off, because it would contact the public cloud for any other authority.
	var name, advice string
	var open signIn
	var alsoTransient []int
	switch {
	case password+tokenFile != "" && (tenant == "" || client == ""):
		return rest.Source{}, errors.New("the identity needs AZURE_TENANT_ID and AZURE_CLIENT_ID; " +
			"on AKS, annotate the service account with azure.workload.identity/client-id")

	case password != "":
		name, advice = "the service principal", "set AZURE_CLIENT_SECRET to a current client secret"
		open = func(o policy.ClientOptions) (azcore.TokenCredential, error) {
			return azidentity.NewClientSecretCredential(tenant, client, password,
				&azidentity.ClientSecretCredentialOptions{ClientOptions: o, DisableInstanceDiscovery: true})
		}

	case tokenFile != "":
		name, advice = "the workload identity", "check the issuer and subject of its federated credential"
		open = func(o policy.ClientOptions) (azcore.TokenCredential, error) {
			return azidentity.NewWorkloadIdentityCredential(&azidentity.WorkloadIdentityCredentialOptions{
				ClientOptions: o, TenantID: tenant, ClientID: client, TokenFilePath: tokenFile,
				DisableInstanceDiscovery: true, EnableAzureProxy: true,
			})
		}

	case env("AZURE_CLIENT_CERTIFICATE_PATH") != "":
		return rest.Source{}, errors.New("AZURE_CLIENT_CERTIFICATE_PATH is not supported: " +
			"use a workload identity, a managed identity or AZURE_CLIENT_SECRET")

	case hasAgent || c.AllowsMetadata():
		name, advice = "the managed identity", "assign one to the machine and name it in AZURE_CLIENT_ID, "+
			"label an AKS pod with azure.workload.identity/use=true, or "+fileAdvice
		// The SDK retries these too. The service sends 404 and 410 while Azure updates it.
		alsoTransient = []int{http.StatusNotFound, http.StatusGone, http.StatusNotImplemented}
		open = func(o policy.ClientOptions) (azcore.TokenCredential, error) {
			options := &azidentity.ManagedIdentityCredentialOptions{ClientOptions: o}
			if client != "" {
				options.ID = azidentity.ClientID(client)
			}
			return azidentity.NewManagedIdentityCredential(options)
		}

	default:
		return rest.Source{}, errors.New("no credentials: " + fileAdvice +
			", or use a workload identity; for a managed identity, unset AWS_EC2_METADATA_DISABLED")
	}

	fetch := func(ctx context.Context) (rest.Credential, error) {
		return open.fetch(ctx, network, env("AZURE_AUTHORITY_HOST"), alsoTransient)
	}
	return rest.Source{Name: strings.TrimSpace(name + " " + client), Advice: advice, Fetch: fetch}, nil
}

// fetch uses a new client each time, so that the SDK reads a rotated token file at once.
func (open signIn) fetch(ctx context.Context, network *rest.Network, authority string,
	alsoTransient []int) (rest.Credential, error) {
	return network.FetchToken(ctx, func(client *http.Client) (rest.Credential, error) {
		identity, err := open(policy.ClientOptions{
			Cloud:     cloud.Configuration{ActiveDirectoryAuthorityHost: authority},
			Transport: client,
			Retry:     policy.RetryOptions{MaxRetries: -1},
		})
		if err != nil {
			return rest.Credential{}, err
		}

		token, err := identity.GetToken(ctx, policy.TokenRequestOptions{Scopes: []string{scope}})
		if err != nil {
			firstLine, _, _ := strings.Cut(err.Error(), "\n") // the others quote the response
			return rest.Credential{}, errors.New(firstLine)
		}
		return rest.Credential{Token: token.Token, Expires: token.ExpiresOn}, nil
	}, alsoTransient...)
}
