"""Configurations of nginx and HAProxy in front of a server."""

NGINX = """
daemon off; pid nginx.pid; events {{}}
http {{
    access_log off; client_max_body_size 0; http2_max_concurrent_streams 8;
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t;
    scgi_temp_path t;
    server {{ listen 127.0.0.1:{port} http2; location / {{ grpc_pass 127.0.0.1:{backend}; }} }}
}}
"""
HAPROXY = """
global
    tune.h2.max-concurrent-streams 8
    maxconn 100
listen echo
    mode http
    retries 0
    timeout connect 60s
    timeout client 60s
    timeout server 60s
    bind 127.0.0.1:{port} proto h2
    server grpcio 127.0.0.1:{backend} proto h2
"""
