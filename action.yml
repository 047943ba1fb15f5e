name: splitbrain nightly
description: Runs the suites of a splitbrain.toml under faults, keeps each failure, and runs it first the next night.
inputs:
  directory:
    description: The folder of splitbrain.toml.
    default: .
  config:
    description: The settings file in that folder; by default splitbrain.toml.
    default: ""
  suite:
    description: The only suite to run; by default all.
    default: ""
  shard:
    description: The part of the night that this job of a matrix runs, as in 2/4.
    default: ""
  budget:
    description: How long it may take, as in 10m or 2h; by default as the settings say.
    default: ""
  install:
    description: What pip installs beside splitbrain, such as your driver; on one line or several.
    default: ""
  extras:
    description: The extras of splitbrain, which is installed from the source of this action.
    default: ""
  python-version:
    description: The version of Python.
    default: "3.12"
  failures:
    description: The folder of saved failures, as the settings name it.
    default: failures
  commit:
    description: >-
      How saved failures are kept. `true` pushes them, or opens a pull request if the branch is protected; `pull-request`
      always opens one; `false` keeps nothing. Needs `permissions` with `contents` and `pull-requests` on `write`.
    default: "true"
  token:
    description: The token with which the pull request is opened.
    default: ${{ github.token }}
  user-namespaces:
    description: Whether AppArmor's restriction of user namespaces is lifted, which the cluster `local` needs on Ubuntu 24.04.
    default: "true"
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v7
      with: { python-version: "${{ inputs.python-version }}" }
    - uses: actions/cache/restore@v5 # earlier nights, for `splitbrain serve`
      with: { path: "${{ inputs.directory }}/nightly/nights", key: "splitbrain-nights-${{ strategy.job-index }}-${{ github.run_id }}", restore-keys: "splitbrain-nights-${{ strategy.job-index }}-" }
    - shell: bash
      env: { INSTALL: "${{ inputs.install }}", EXTRAS: "${{ inputs.extras }}" }
      run: |
        read -d "" -ra packages <<< "$INSTALL" || true
        pip install "$GITHUB_ACTION_PATH${EXTRAS:+[$EXTRAS]}"
        [ "${#packages[@]}" = 0 ] || pip install "${packages[@]}"
    - if: inputs.user-namespaces == 'true'
      shell: bash
      run: |
        setting=kernel.apparmor_restrict_unprivileged_userns
        [ "$(sysctl -n $setting 2> /dev/null)" != 1 ] || sudo -n sysctl -w $setting=0 ||
          echo "::warning::$setting stays 1, so the cluster local needs root"
    - id: restore
      if: inputs.commit != 'false' && startsWith(github.ref, 'refs/heads/') # not for a tag or a pull request
      shell: bash
      working-directory: "${{ inputs.directory }}"
      env: { FAILURES: "${{ inputs.failures }}" }
      run: splitbrain failures restore "$FAILURES"
    - shell: bash
      working-directory: "${{ inputs.directory }}"
      env: { BUDGET: "${{ inputs.budget }}", CONFIG: "${{ inputs.config }}", SUITE: "${{ inputs.suite }}", SHARD: "${{ inputs.shard }}" }
      run: splitbrain nightly ${CONFIG:+"$CONFIG"} ${BUDGET:+--budget "$BUDGET"} ${SUITE:+--suite "$SUITE"} ${SHARD:+--shard "$SHARD"}
    - if: always()
      uses: actions/upload-artifact@v7
      with: { name: "nightly${{ strategy.job-total > 1 && format('-{0}', strategy.job-index) || '' }}", path: "${{ inputs.directory }}/nightly\n${{ inputs.directory }}/${{ inputs.failures }}" }
    - if: always()
      uses: actions/cache/save@v5
      with: { path: "${{ inputs.directory }}/nightly/nights", key: "splitbrain-nights-${{ strategy.job-index }}-${{ github.run_id }}" }
    - if: always() && steps.restore.outcome == 'success'
      shell: bash
      working-directory: "${{ inputs.directory }}"
      env: { FAILURES: "${{ inputs.failures }}", COMMIT: "${{ inputs.commit }}", GH_TOKEN: "${{ inputs.token }}" }
      run: |
        [ "$COMMIT" != pull-request ] || option=--pull-request
        splitbrain failures publish "$FAILURES" $option
