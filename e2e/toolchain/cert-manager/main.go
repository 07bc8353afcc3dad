// cert-manager's module has no programs. This one takes the role that its first argument names, with
// the flags of cert-manager's chart. Its controller issues only self-signed certificates.
package main

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/cert-manager/cert-manager/internal/webhook"
	"github.com/cert-manager/cert-manager/pkg/api"
	"github.com/cert-manager/cert-manager/pkg/controller"
	"github.com/cert-manager/cert-manager/pkg/controller/cainjector"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/approver"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificaterequests/selfsigned"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/issuing"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/keymanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/readiness"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/requestmanager"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/trigger"
	_ "github.com/cert-manager/cert-manager/pkg/controller/issuers"
	_ "github.com/cert-manager/cert-manager/pkg/issuer/selfsigned"
	webhookoptions "github.com/cert-manager/cert-manager/pkg/webhook/options"
	"github.com/spf13/pflag"
	apiextensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/healthz"
)

func main() {
	ctrl.SetLogger(klog.Background())
	ctx := ctrl.SetupSignalHandler()
	switch os.Args[1] {
	case "controller":
		runController(ctx)
	case "cainjector":
		runInjector(ctx)
	case "webhook":
		runWebhook(ctx)
	default:
		log.Fatalf("this program cannot be the %s", os.Args[1])
	}
}

func runController(ctx context.Context) {
	options := controller.ContextOptions{}
	options.CertificateRequestMinimumBackoffDuration = time.Hour
	options.CertificateRequestMaximumBackoffDuration = 32 * time.Hour
	factory, err := controller.NewContextFactory(ctx, options)
	check(err)
	for _, construct := range controller.Known() {
		loop, err := construct(factory)
		check(err)
		go func() { check(loop.Run(2, ctx)) }()
	}
	shared, err := factory.Build()
	check(err)
	shared.SharedInformerFactory.Start(ctx.Done())
	shared.KubeSharedInformerFactory.Start(ctx.Done())

	probe := ctrl.Options{HealthProbeBindAddress: ":9403", LivenessEndpointName: "/livez"}
	manager, err := ctrl.NewManager(ctrl.GetConfigOrDie(), probe)
	check(err)
	check(manager.AddHealthzCheck("ping", healthz.Ping))
	check(manager.Start(ctx))
}

func runInjector(ctx context.Context) {
	check(api.AddToScheme(scheme.Scheme))
	check(apiextensions.AddToScheme(scheme.Scheme))
	config := ctrl.GetConfigOrDie()
	// The injector takes the name of its field manager from this.
	config.UserAgent = "cert-manager-cainjector"
	manager, err := ctrl.NewManager(config, ctrl.Options{})
	check(err)
	check(cainjector.RegisterAllInjectors(ctx, manager, cainjector.SetupOptions{
		EnableCertificatesDataSource: true,
		EnabledReconcilersFor: map[string]bool{
			cainjector.CustomResourceDefinitionName:       true,
			cainjector.MutatingWebhookConfigurationName:   true,
			cainjector.ValidatingWebhookConfigurationName: true,
		},
	}))
	check(manager.Start(ctx))
}

func runWebhook(ctx context.Context) {
	config, err := webhookoptions.NewWebhookConfiguration()
	check(err)
	flags := pflag.NewFlagSet("webhook", pflag.ExitOnError)
	webhookoptions.AddConfigFlags(flags, config)
	check(flags.Parse(os.Args[2:]))
	server, err := webhook.NewCertManagerWebhookServer(klog.Background(), *config)
	check(err)
	check(server.Run(ctx))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
