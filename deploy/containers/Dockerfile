# From the root of the repository: docker build -f deploy/containers/Dockerfile -t clinch .
# For a first look: --build-arg PROFILE=quick
ARG PROFILE=production

FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
# For `--version`: --build-arg BUILD_CLINCH_COMMIT=$(git rev-parse HEAD)
ARG BUILD_CLINCH_COMMIT
ARG PROFILE
RUN cargo build --locked --profile "$PROFILE" --bin clinch --features otlp,postgres,s3,sql

FROM debian:bookworm-slim
# The roots are for serverless runners and S3 at https addresses.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -r /var/lib/apt/lists \
    && install -d -o 10001 -g 10001 /var/lib/clinch
ARG PROFILE
COPY --from=build /src/target/$PROFILE/clinch /usr/local/bin/clinch
USER 10001:10001
ENV CLINCH_DATA_DIR=/var/lib/clinch/data \
    CLINCH_CERT_DIR=/etc/clinch/certs \
    CLINCH_LISTEN=0.0.0.0:7420 \
    CLINCH_GATEWAY=0.0.0.0:6420
EXPOSE 6420/tcp 7420/udp
ENTRYPOINT ["clinch"]
CMD ["start", "--config", "/etc/clinch/clinch.toml"]
