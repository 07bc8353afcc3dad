name: release
on:
  push:
    tags: [release-*]
permissions:
  contents: write
concurrency: release
jobs:
  release:
    runs-on: [self-hosted, basalt]
    environment: release
    timeout-minutes: 1380
    env:
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
    - uses: actions/checkout@v6
      with:
        fetch-depth: 0
        persist-credentials: false
    # These steps come before the tests, which take most of a day. All calls of gh must suit Debian 12's version 2.23.
    - name: Take the notes from the annotated tag
      run: |
        if [ "$(git cat-file -t "$GITHUB_REF")" != tag ]; then
            echo "$GITHUB_REF_NAME has no notes: create it with git tag --annotate" >&2
            exit 1
        fi
        git for-each-ref --format '%(contents:subject)%0a%0a%(contents:body)' "$GITHUB_REF" > "$RUNNER_TEMP/notes.md"
    - name: Download the last release
      env:
        GH_TOKEN: ${{ github.token }}
      run: |
        mkdir "$RUNNER_TEMP/last"
        published=$(gh api "repos/$GITHUB_REPOSITORY/releases" --jq 'map(select(.draft | not)) | length')
        if [ "$published" != 0 ]; then
            gh release download --pattern releases.tar.gz --output - | tar --extract --gzip --directory "$RUNNER_TEMP/last"
        fi
    - run: .ci/with-tools cargo xtask test --all
    - name: Begin with the files of the last release, which unchanged components keep
      run: cp --archive "$RUNNER_TEMP/last/." target
    - run: .ci/with-tools cargo xtask release --registry "$REGISTRY" --sign-key env://COSIGN_KEY
      env:
        COSIGN_KEY: ${{ secrets.COSIGN_KEY }}
        COSIGN_PASSWORD: ${{ secrets.COSIGN_PASSWORD }}
    - run: .ci/with-tools mdbook build --dest-dir target/book
    - name: Push the images
      env:
        REGISTRY_AUTH_FILE: ${{ runner.temp }}/registry.json
        REGISTRY_USER: ${{ vars.REGISTRY_USER }}
        REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      run: |
        skopeo login --username "$REGISTRY_USER" --password-stdin "${REGISTRY%%/*}" <<< "$REGISTRY_PASSWORD"
        basalt=target/releases/kubectl-basalt-linux-amd64
        "$basalt" images save --release target/releases --registry "$REGISTRY" --archive "$RUNNER_TEMP/images.tar"
        "$basalt" images push "$RUNNER_TEMP/images.tar"
    - name: Publish the files and the book
      env:
        GH_TOKEN: ${{ github.token }}
      working-directory: target
      run: |
        tar --create --gzip --file releases.tar.gz releases
        tar --create --gzip --file book.tar.gz book
        gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file "$RUNNER_TEMP/notes.md" \
            releases.tar.gz book.tar.gz releases/{install,basalt-v1}.yaml releases/SHA256SUMS* releases/*-linux-*
