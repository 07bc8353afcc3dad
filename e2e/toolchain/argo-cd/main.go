// The two components with which Argo CD applies manifests. Its own program also has the API server
// and other controllers, which take minutes to compile.
package main

import (
	"os"

	controller "github.com/argoproj/argo-cd/v3/cmd/argocd-application-controller/commands"
	repository "github.com/argoproj/argo-cd/v3/cmd/argocd-repo-server/commands"
	"github.com/spf13/cobra"
)

func main() {
	root := cobra.Command{Use: "argocd"}
	root.AddCommand(controller.NewCommand(), repository.NewCommand())
	if root.Execute() != nil {
		os.Exit(1)
	}
}
