// Tests of the ACL routes that tools such as Terraform use.

package clients

import (
	"net/http"
	"testing"

	"github.com/hashicorp/consul/api"
)

func TestPoliciesAreReadByName(t *testing.T) {
	mustRead(admin.ACL().PolicyCreate(&api.ACLPolicy{Name: "team/app", Rules: `key "a" { policy = "read" }`}, nil))
	for _, name := range []string{"builtin/global-read-only", "team/app"} {
		equal(t, "name", mustRead(admin.ACL().PolicyReadByName(name, nil)).Name, name)
	}
}

func TestTokenOfAnIdentityWorksUntilItIsDeleted(t *testing.T) {
	identities := []*api.ACLServiceIdentity{{ServiceName: "billing"}}
	token := mustRead(admin.ACL().TokenCreate(&api.ACLToken{ServiceIdentities: identities}, nil))
	expanded := mustRead(admin.ACL().TokenReadExpanded(token.AccessorID, nil))
	equal(t, "expanded policies", len(expanded.ExpandedPolicies), 1)

	client := connect(token.SecretID)
	equal(t, "own accessor", mustRead(client.ACL().TokenReadSelf(nil)).AccessorID, token.AccessorID)
	check(client.Agent().ServiceRegister(&api.AgentServiceRegistration{Name: "billing"}))
	check(client.Agent().ServiceDeregister("billing"))
	err := client.Agent().ServiceRegister(&api.AgentServiceRegistration{Name: "other"})
	equal(t, "status for another service", statusOf(err), http.StatusForbidden)

	must(admin.ACL().TokenDelete(token.AccessorID, nil))
	waitFor("the token is refused", timeout, func() bool {
		_, _, err := client.Catalog().Services(nil)
		return statusOf(err) == http.StatusForbidden
	})
}

func TestCallerWithoutATokenHasNone(t *testing.T) {
	_, _, err := connect("").ACL().TokenReadSelf(nil)
	equal(t, "status", statusOf(err), http.StatusForbidden)
}
