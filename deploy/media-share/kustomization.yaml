# Mounts the PersistentVolumeClaim `capdcs-media` in the adapter, as the share for boot media. nfs.yaml and cifs.yaml are
# examples of the claim: add a copy of one to the resources of your kustomization.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- patch: |-
    apiVersion: apps/v1
    kind: Deployment
    metadata:
      name: capdcs-controller-manager
      namespace: capdcs-system
    spec:
      template:
        spec:
          containers:
          - name: manager # keeps the order of the containers
          - name: adapter
            volumeMounts:
            - name: media-share
              mountPath: /media
          volumes:
          - name: media-share
            persistentVolumeClaim:
              claimName: capdcs-media
