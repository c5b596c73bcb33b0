package azure

import (
	"cmp"
	"encoding/xml"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/runtime"

	"modmirror/mirror/store/bucket/rest"
)

const archiveAdvice = "rehydrate it, and remove the lifecycle rule that moves blobs to the archive tier"

var (
	errWrongServer  = rest.Final(errors.New("the response is not from Azure Blob Storage; check --bucket-endpoint"))
	errArchived     = rest.Final(errors.New("the blob is archived; " + archiveAdvice))
	errHierarchical = rest.Final(errors.New("the storage account has a hierarchical namespace (Data Lake Storage), " +
		"which lists blobs in another order; use an account without it"))
)

func (d *driver) Explain(_ string, err error) rest.Failure {
	if dns, ok := errors.AsType[*net.DNSError](err); ok && dns.IsNotFound {
		return rest.Failure{Advice: "check the name of the storage account, and --bucket-endpoint"}
	}
	if errors.Is(err, errArchived) {
		return rest.Failure{Kind: rest.Archived}
	}
	e, ok := errors.AsType[*azcore.ResponseError](err)
	if !ok {
		return rest.Failure{}
	}

	var document struct{ Message string }
	body, _ := runtime.Payload(e.RawResponse) // the code alone is enough, and HEAD has no body
	_ = xml.Unmarshal(body, &document)
	message, _, _ := strings.Cut(cmp.Or(document.Message, http.StatusText(e.StatusCode)), "\n")

	return rest.Failure{
		Kind:   kindOf(e),
		Text:   cmp.Or(e.ErrorCode, fmt.Sprint(e.StatusCode)) + ": " + strings.TrimRight(message, ".\r"),
		Advice: d.advice(e),
	}
}

func kindOf(e *azcore.ResponseError) rest.Kind {
	switch {
	case e.StatusCode == http.StatusNotFound && e.ErrorCode == "BlobNotFound":
		return rest.Missing
	case e.ErrorCode == "ContainerNotFound", e.ErrorCode == "ContainerBeingDeleted":
		return rest.NoBucket
	case e.ErrorCode == "BlobArchived", e.ErrorCode == "BlobBeingRehydrated":
		return rest.Archived
	case e.ErrorCode == "BlobAlreadyExists", e.StatusCode == http.StatusPreconditionFailed:
		return rest.Taken
	}
	return rest.KindOf(e.StatusCode)
}

// advice returns the remedy for an error response, or "".
func (d *driver) advice(e *azcore.ResponseError) string {
	source, label := d.keys.Source, d.keys.Current().Label
	renew := fmt.Sprintf("the credential is %s from %s: %s", label, source.Name, source.Advice)

	switch e.ErrorCode {
	case "ContainerNotFound", "ContainerBeingDeleted":
		return "create the container (az storage container create), or check its name"
	case "BlobArchived":
		return archiveAdvice
	case "BlobImmutableDueToPolicy", "BlobImmutableDueToLegalHold":
		return "use a container without an immutability policy, because the mirror deletes and replaces blobs"
	case "KeyBasedAuthenticationNotPermitted":
		return "remove " + source.Name + " from the settings, and use a workload identity or a managed identity"
	case "AuthorizationPermissionMismatch", "AuthorizationResourceTypeMismatch", "AuthorizationServiceMismatch":
		if label == labelSAS {
			return "put a SAS for the container with the permissions read, write, delete and list into " + source.Name
		}
		return "assign the role Storage Blob Data Contributor (to read only: Reader) on the container to " + source.Name
	case "AuthorizationFailure", "AuthorizationSourceIPMismatch":
		return "allow this machine in the network rules of the storage account; " + renew
	}

	switch {
	case e.StatusCode == http.StatusUnauthorized || e.StatusCode == http.StatusForbidden:
		return renew + ", and check this machine's clock"
	case e.StatusCode/100 == 4 && e.StatusCode != http.StatusTooManyRequests && e.ErrorCode == "":
		return "check that --bucket-endpoint is the URL of the storage account"
	}
	return ""
}
